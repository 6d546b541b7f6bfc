// Fuzzes what the kernel sends to a mount.
#include <cstring>

#include "client/fuse/decode.h"
#include "meta/model/acl.h"
#include "test/fuzz/fuzzer.h"

namespace curvefs::fuse {
namespace {

struct Checker {
  std::string_view message;

  void Inside(std::string_view view) const {
    if (view.empty()) return;
    CURVEFS_CHECK(view.data() >= message.data() &&
                  view.data() + view.size() <= message.data() + message.size());
  }
  void Name(std::string_view name) const {
    Inside(name);
    CURVEFS_CHECK(!name.empty() && name.find('\0') == name.npos);
  }
  void operator()(const Lookup& op) const { Name(op.name); }
  void operator()(const Symlink& op) const { Name(op.name), Name(op.target); }
  void operator()(const MkNod& op) const { Name(op.name); }
  void operator()(const MkDir& op) const { Name(op.name); }
  void operator()(const Unlink& op) const { Name(op.name); }
  void operator()(const RmDir& op) const { Name(op.name); }
  void operator()(const Rename& op) const { Name(op.name), Name(op.new_name); }
  void operator()(const Link& op) const { Name(op.name); }
  void operator()(const Create& op) const {
    if (!op.unnamed) Name(op.name);
  }
  void operator()(const Write& op) const { Inside(op.data); }
  void operator()(const SetXattr& op) const { Name(op.name), Inside(op.value); }
  void operator()(const GetXattr& op) const { Name(op.name); }
  void operator()(const RemoveXattr& op) const { Name(op.name); }
  void operator()(const SetAttributes& op) const {
    CURVEFS_CHECK(op.change.atime.nsec() >= 0 && op.change.atime.nsec() < 1'000'000'000);
  }
  void operator()(const Refused& op) const { CURVEFS_CHECK(op.error > 0); }
  template <typename T>
  void operator()(const T&) const {}
};

// Fuzzes the FUSE request decoder. Every string view in a decoded request must point into the message. The
// first byte selects the protocol variant. The length in the header is corrected first, so that the fuzzer
// gets past it.
void FuzzFuseRequest(std::string_view input) {
  if (input.empty()) return;
  std::string message(input.substr(1));
  auto length = static_cast<uint32_t>(message.size());
  if (message.size() >= sizeof length) std::memcpy(message.data(), &length, sizeof length);
  Request request;
  if (DecodeRequest(message, {.setxattr_ext = (fuzz::ByteAt(input, 0) & 1) != 0}, &request).ok())
    std::visit(Checker{message}, request.operation);
}
const fuzz::Target kFuzzFuseRequest("fuse", 0, FuzzFuseRequest);

}  // namespace
}  // namespace curvefs::fuse

namespace curvefs::meta {
namespace {

// Fuzzes the value of an ACL attribute. An accepted ACL must stay valid through chmod and inheritance, and
// inheritance must grant nothing beyond the requested mode.
void FuzzAcl(std::string_view value) {
  fuzz::RoundTrip(value, ParseAcl, FormatAcl);
  auto acl = ParseAcl(value);
  if (!acl) return;
  fuzz::NoteAccepted();
  uint32_t mode = 0640;
  Inherit(&*acl, &mode);
  CURVEFS_CHECK((mode & ~0640u) == 0 && ModeOf(*acl) == mode);
  ApplyMode(&*acl, 0751);
  CURVEFS_CHECK(ModeOf(*acl) == 0751 && ParseAcl(FormatAcl(*acl)));
}
const fuzz::Target kFuzzAcl("fuse", 1, FuzzAcl);

}  // namespace
}  // namespace curvefs::meta
