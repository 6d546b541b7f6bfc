#include "test/support/certificates.h"

#include <chrono>
#include <utility>

namespace curvefs::test {
namespace {

constexpr std::chrono::seconds kDay = std::chrono::hours(24), kAlreadyExpired(-1);

}  // namespace

Authority::Authority(const std::string& directory, const std::string& name) : stem_(directory + "/" + name) {
  auto made = net::Authority::Create(name, kDay);
  CURVEFS_CHECK(made.has_value());
  authority_ = *std::move(made);
}

net::TlsFiles Authority::Issue(const std::string& host, bool expired, net::Authority::Use use) {
  const std::string file = stem_ + "-" + std::to_string(++issued_);
  auto issued = authority_.Issue(stem_ + "-ca.pem", file, {host}, expired ? kAlreadyExpired : kDay, use);
  CURVEFS_CHECK(issued.has_value());
  return *std::move(issued);
}

}  // namespace curvefs::test
