#include "client/features/buckets/buckets.h"

#include "client/features/snapshots/snapshot_reader.h"
#include "client/local_state/mount_table.h"
#include "common/base/cancellation.h"
#include "common/base/format.h"
#include "common/base/log.h"
#include "common/base/printable.h"
#include "store/cloud/credential_providers.h"

namespace curvefs::fs {
namespace {

namespace cloud = store::cloud;

constexpr std::string_view kAnonymousProfile = "anonymous";

std::string ProfilesFile() {
  return std::string(StoreVariable("HOME")) + "/.config/curvefs/profiles";
}

// Returns the variables from which the credentials and the endpoint of a profile are found.
Result<cloud::Environment> EnvironmentOf(Disk& disk, cloud::Provider provider, const std::string& profile) {
  if (profile.empty() || profile == kAnonymousProfile) return StoreVariable;
  if (provider == cloud::Provider::kS3) {
    return [profile](std::string_view name) -> const char* {
      const bool hidden = name == "AWS_ACCESS_KEY_ID" || name == "AWS_SECRET_ACCESS_KEY" ||
                          name == "AWS_WEB_IDENTITY_TOKEN_FILE";
      return name == "AWS_PROFILE" ? profile.c_str() : hidden ? nullptr : StoreVariable(name.data());
    };
  }
  const auto text = disk.ReadWholeFile(ProfilesFile(), cloud::kMaxCredentialBytes);
  const auto section = text ? cloud::ParseProfile(*text, profile) : Fail(text.error());
  if (!section) {
    return Fail(Code::kAccessDenied, fmt::format("cannot read the profile '{}' from {}: {}", profile,
                                                 ProfilesFile(), section.error().message()));
  }
  return [variables = *section](std::string_view name) -> const char* {
    if (const auto found = variables.find(name); found != variables.end()) return found->second.c_str();
    return name == "HOME" || name == "PATH" ? StoreVariable(name.data()) : nullptr;
  };
}

Result<std::string> ConfiguredEndpoint(Disk& disk, cloud::Provider provider,
                                       const cloud::Environment& environment, const std::string& region) {
  ASSIGN_OR_RETURN(const std::string text,
                   cloud::CredentialsOf(provider).DefaultEndpoint(environment, disk, region));
  ASSIGN_OR_RETURN(const cloud::Endpoint endpoint, cloud::Endpoint::Parse(text, provider));
  return endpoint.ToString();
}

}  // namespace

void Buckets::Attach(client::SnapshotClient& metadata, std::optional<DataKey> key) {
  metadata_ = &metadata;
  key_ = std::move(key);
}

Result<proto::BucketAddress> Buckets::Complete(proto::BucketAddress address,
                                               const proto::BucketAddress& earlier) {
  ASSIGN_OR_RETURN(const auto location, cloud::Location::Parse(address.url(), /*is_data_store=*/false));
  const bool is_s3 = location.provider == cloud::Provider::kS3;
  if (!is_s3 && !(address.region() + address.style()).empty())
    return Fail(Code::kInvalid, "--s3-region and --s3-style apply only to s3:// URLs; omit them");
  address.set_url(location.ToString());
  if (address.profile().empty()) address.set_profile(earlier.profile());
  RETURN_IF_ERROR(CheckOutsideMount("the home directory", address.profile().empty() ? "" : ProfilesFile(),
                                    options_.mount_point));
  ASSIGN_OR_RETURN(const auto environment, EnvironmentOf(disk_, location.provider, address.profile()));
  const auto fill = [&](const std::string& endpoint, const std::string& region, const std::string& style) {
    // An endpoint of AWS follows from the region.
    if (address.endpoint().empty() && endpoint != cloud::Endpoint::OfAws(region).ToString())
      address.set_endpoint(endpoint);
    if (address.region().empty()) address.set_region(region);
    if (address.style().empty()) address.set_style(style);
  };
  const std::string region = is_s3 ? cloud::FindRegion(environment, disk_) : "";
  fill(earlier.endpoint(), earlier.region(), earlier.style());
  if (!address.profile().empty())
    fill(ConfiguredEndpoint(disk_, location.provider, environment, region).value_or(""), region, "");
  if (cloud::ProviderOf(store_.data) == location.provider)
    fill(store_.s3_endpoint, store_.s3_region, store_.s3_style);
  if (is_s3) fill("", region.empty() ? kDefaultRegion : region, "path");
  if (address.endpoint().empty()) {
    ASSIGN_OR_RETURN(*address.mutable_endpoint(),
                     ConfiguredEndpoint(disk_, location.provider, environment, address.region()));
  }
  ASSIGN_OR_RETURN(const cloud::Endpoint endpoint,
                   cloud::Endpoint::Parse(address.endpoint(), location.provider));
  address.set_endpoint(endpoint.ToString());
  return address;
}

Result<std::shared_ptr<cloud::Client>> Buckets::Connect(const proto::BucketAddress& address,
                                                        const cloud::Location& location) {
  const cloud::Provider provider = location.provider;
  const std::string& profile = address.profile();
  if (!IsPrintableUtf8(address.region() + profile))
    return Fail(Code::kInvalid, "the region or the profile has a control character");
  RETURN_IF_ERROR(
      CheckOutsideMount("the home directory", profile.empty() ? "" : ProfilesFile(), options_.mount_point));
  ASSIGN_OR_RETURN(const auto environment, EnvironmentOf(disk_, provider, profile));
  for (const std::string& file : cloud::CredentialsOf(provider).Files(environment, disk_))
    RETURN_IF_ERROR(CheckOutsideMount("the credentials file", file, options_.mount_point));
  const bool like_store = cloud::ProviderOf(store_.data) == provider;
  const bool at_store = like_store && address.endpoint() == store_.s3_endpoint;
  // Another client has chosen the endpoint. Only a signature for S3 is useless to any other server.
  if (provider != cloud::Provider::kS3 && profile != kAnonymousProfile && !(at_store && profile.empty()) &&
      ConfiguredEndpoint(disk_, provider, environment, "") != address.endpoint()) {
    return Fail(
        Code::kAccessDenied,
        fmt::format("its credentials are not for {}; select that endpoint in its environment or in a profile",
                    ToPrintable(address.endpoint())));
  }
  ObjectsOptions options = options_;
  options.s3_payload = store::cloud::Payload::kSigned;
  if (!like_store || !profile.empty()) options.fallback_credentials = nullptr;
  const StoreUrl url{.s3_endpoint = address.endpoint(),
                     .s3_region = address.region(),
                     .s3_style = address.style(),
                     .s3_ca = at_store ? store_.s3_ca : ""};
  ASSIGN_OR_RETURN(cloud::ClientOptions client, ToClientOptions(url, location, options));
  client.transport.max_in_flight[std::to_underlying(cloud::Lane::kControl)] = 32;  // For parallel listings.
  const auto credentials = [&disk = disk_, provider, profile, options]() -> Result<cloud::Credentials> {
    if (profile == kAnonymousProfile) return cloud::Credentials();
    ASSIGN_OR_RETURN(const auto current, EnvironmentOf(disk, provider, profile));
    return FindStoreCredentials(disk, provider, options, current);
  };
  return cloud::Client::Make(client, credentials, Clock::System());
}

Result<Bucket> Buckets::Open(const proto::BucketAddress& address) {
  Bucket bucket;
  ASSIGN_OR_RETURN(bucket.location, cloud::Location::Parse(address.url(), /*is_data_store=*/false));
  // The endpoints are not compared, because a server can have several names.
  if (const auto store = cloud::Location::Parse(store_.data);
      store && store->provider == bucket.location.provider && store->bucket == bucket.location.bucket)
    bucket.store_prefix = store->Key("");
  proto::BucketAddress whole = address;
  whole.set_url(cloud::Location{bucket.location.bucket, "", bucket.location.provider}.ToString());
  const std::string name = whole.SerializeAsString();
  {
    const MutexLock lock(mu_);
    if (const auto found = clients_.find(name); found != clients_.end()) bucket.client = found->second;
  }
  if (bucket.client) return bucket;
  const auto client = Connect(address, bucket.location);
  if (!client) {
    return Fail(Code::kAccessDenied,
                fmt::format("this client cannot access {}: {}. A mount uses the environment in which it was "
                            "started, and the files of its user",
                            ToPrintable(address.url()), client.error().message()));
  }
  const MutexLock lock(mu_);
  if (gave_up_) return Fail(CancelledError());
  bucket.client = clients_.try_emplace(name, *client).first->second;
  return bucket;
}

std::string Buckets::MacOf(const proto::ImportSource& source) const {
  if (!key_) return {};
  const std::string text =
      fmt::format("import source {} {}", source.id(), source.address().SerializeAsString());
  return std::string(HmacSha256(key_->view(), text).view());
}

Result<proto::ImportSource> Buckets::DecodeSource(std::string_view value) const {
  proto::ImportSource source;
  if (source.ParseFromString(std::string(value)) && source.mac() == MacOf(source)) return source;
  return Fail(Code::kCorrupt, "the record of an imported bucket is damaged or forged; restore a backup");
}

Result<std::vector<proto::ImportSource>> Buckets::ListSources() {
  std::vector<proto::ImportSource> sources;
  RETURN_IF_ERROR(client::ForEachRecord(*metadata_, SnapshotId(), PartitionId(0), meta::KeyKind::kSource,
                                        [&](std::string_view, std::string_view value) {
                                          if (auto source = DecodeSource(value))
                                            sources.push_back(*std::move(source));
                                          return Status();
                                        }));
  return sources;
}

Status Buckets::StoreSource(proto::ImportSource source) {
  source.set_mac(MacOf(source));
  proto::ImportEntriesRequest request;
  request.set_parent_inode_id(kRootInode.value);
  *request.mutable_source() = source;
  RETURN_IF_ERROR(StatusOnly(metadata_->ImportEntries(std::move(request))));
  const MutexLock lock(mu_);
  sources_.erase(source.id());
  return {};
}

Result<Bucket> Buckets::OpenSource(uint64_t id, bool reload) {
  if (!reload) {
    const MutexLock lock(mu_);
    if (const auto found = sources_.find(id); found != sources_.end()) return found->second;
  }
  proto::ReadSnapshotRequest request;
  auto& range = *request.add_range();
  range.set_begin(meta::SourceKey(metadata_->context().fs, id));
  range.set_end(range.begin() + '\0');
  ASSIGN_OR_RETURN(const auto reply, metadata_->ReadSnapshot(PartitionId(0), std::move(request)));
  if (reply.part_size() != 1 || reply.part(0).pair_size() != 1)
    return Fail(Code::kCorrupt, "the record of its bucket is missing; delete the file and import it again");
  ASSIGN_OR_RETURN(const auto source, DecodeSource(reply.part(0).pair(0).value()));
  ASSIGN_OR_RETURN(const Bucket bucket, Open(source.address()));
  const MutexLock lock(mu_);
  return sources_[id] = bucket;
}

Status Buckets::ReadVersion(const Bucket& bucket, const ForeignObject& object, uint64_t size, uint64_t offset,
                            std::span<char> out) {
  constexpr size_t kMaxVersionIds = 1'000;
  cloud::RangeRead read{.key = bucket.location.Key(object.key),
                        .offset = offset,
                        .bytes = out.size(),
                        .into = {out},
                        .if_version = object.version};
  const auto finds_other_version = [&] {
    const Code code = bucket.client->Read({&read, 1}).code();
    return code == Code::kExists || code == Code::kNotFound || code == Code::kInvalid ||
           (code == Code::kOk && (read.total != size || read.received != out.size()));
  };
  const std::string name = object.Encode();
  {
    const MutexLock lock(mu_);
    if (const auto found = version_ids_.find(name); found != version_ids_.end())
      read.version_id = found->second;
  }
  if (!finds_other_version()) return read.status;
  const auto id = bucket.client->FindVersion(read.key, object.version);
  if (!id && id.error().code() != Code::kNotFound) return id.error();
  read.version_id = id.value_or("");
  if (!id || finds_other_version()) {
    return {
        Code::kNotFound,
        fmt::format("{}/{} has been changed or deleted since it was imported; run 'curvefs import' again. If "
                    "that reports the file as changed locally, restore the object, or delete the file first",
                    bucket.location.ToString(), ToPrintable(object.key))};
  }
  const MutexLock lock(mu_);
  if (version_ids_.size() >= kMaxVersionIds) version_ids_.clear();
  version_ids_[name] = *id;
  return read.status;
}

Status Buckets::Read(const store::ForeignBlock& block, uint64_t offset, std::span<char> out) {
  const ForeignObject object = ForeignObject::Decode(block.object).value_or(ForeignObject());
  const auto read = [&](const Result<Bucket>& from) {
    return from ? ReadVersion(*from, object, block.object_size, block.offset + offset, out) : from.error();
  };
  const Result<Bucket> bucket = OpenSource(object.source, /*reload=*/false);
  Status s = out.empty() ? Status() : read(bucket);
  if (bucket) latency_ = bucket->client->latency();
  if (!s.ok() && IsCancelled()) return CancelledError();
  if (!s.ok() && bucket) {  // A later import may have changed the address.
    const Result<Bucket> current = OpenSource(object.source, /*reload=*/true);
    if (current && current->client != bucket->client) s = read(current);
  }
  if (s.ok()) return s;
  const MutexLock lock(mu_);
  if (!gave_up_)
    LogError("failed to read an imported file", {{"key", ToPrintable(object.key)}, {"error", s.message()}});
  return {Code::kIo, s.message()};
}

std::optional<cloud::ClientStats> Buckets::stats() {
  const MutexLock lock(mu_);
  if (clients_.empty()) return std::nullopt;
  cloud::ClientStats sum;
  for (const auto& [name, client] : clients_) sum += client->stats();
  return sum;
}

void Buckets::GiveUp() {
  const MutexLock lock(mu_);
  gave_up_ = true;
  for (const auto& [name, client] : clients_) client->GiveUp();
}

}  // namespace curvefs::fs
