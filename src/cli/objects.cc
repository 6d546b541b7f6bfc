#include "cli/objects.h"

#include <pwd.h>
#include <unistd.h>

#include <algorithm>
#include <cstdlib>
#include <filesystem>
#include <utility>

#include "base/log.h"
#include "base/mutex.h"
#include "object/late_store.h"
#include "object/s3/client.h"
#include "object/s3/credentials.h"
#include "object/s3/location.h"
#include "object/s3/store.h"

namespace curvefs::cli {
namespace {

namespace s3 = object::s3;

constexpr Duration kProbeTries = std::chrono::seconds(5);  // somebody waits for the mount
constexpr const char* kDefaultRegion = "us-east-1";
constexpr uint32_t kRemoteFlushThreads = 8;
constexpr uint64_t kMostThreads = 128;  // of a kind

s3::Client::CredentialSource Keys(Disk& disk, const ObjectsOptions& options) {
  return [&disk, other_keys = options.other_keys]() -> Result<s3::Credentials> {
    auto own = OwnS3Keys(disk);
    if (own || !other_keys) return own;
    auto other = other_keys();
    return other ? other : Fail(own.error().code(), own.error().message() + ". " + other.error().message());
  };
}

Result<s3::ClientOptions> ToClientOptions(const DataPlace& place, const s3::Location& location,
                                          const ObjectsOptions& options) {
  s3::ClientOptions o;
  o.bucket = location.bucket;
  CURVEFS_TRY(o.endpoint, s3::Endpoint::Parse(place.s3_endpoint));
  o.region = place.s3_region;
  o.style = place.s3_style == "virtual" ? s3::Style::kVirtual : s3::Style::kPath;
  o.sign_payload = options.s3_sign_payload;
  CURVEFS_TRY(o.object_settings, s3::ObjectSettings::Parse(place.s3_sse, place.s3_storage_class));
  o.retry_total = options.s3_timeout;
  o.request_timeout = std::max<Duration>(o.request_timeout, options.s3_timeout);
  // One that stands still is given up early enough for the whole to end in time.
  o.transport.stall_timeout = std::min<Duration>(o.transport.stall_timeout, options.s3_timeout);
  o.transport.ca_file = place.s3_ca;
  o.transport.at_once[static_cast<size_t>(s3::Lane::kUpload)] = options.s3_uploads;
  o.transport.at_once[static_cast<size_t>(s3::Lane::kDownload)] = options.s3_downloads;
  o.transport.upload_bytes_per_second = options.s3_upload_limit;
  o.transport.download_bytes_per_second = options.s3_download_limit;
  return o;
}

// The turn of a mount that found the store full. It is taken before anything else is written there.
class OwedTurn {
 public:
  void Set(s3::Owner owner) {
    MutexLock lock(mu_);
    owner_ = std::move(owner);
  }
  Status Take(s3::Client& client, const s3::Location& location) {
    RelockableMutexLock lock(mu_);
    if (!owner_) return {};
    const s3::Owner owner = *owner_;
    lock.Unlock();
    CURVEFS_CHECK_OK(s3::TakeTurn(client, location, owner));
    lock.Lock();
    owner_.reset();
    return {};
  }

 private:
  Mutex mu_;  // a leaf
  std::optional<s3::Owner> owner_ CURVEFS_GUARDED_BY(mu_);
};

// Gives the last turn.
Result<std::string> Look(s3::Client& client, const s3::Location& location, const FsDescription& description,
                         ObjectsUse use, const MountedObjects& mount, OwedTurn& owed) {
  if (Status s = s3::Probe(client, location, use == ObjectsUse::kRead); !s.ok()) {
    if (!IsNoRoom(s.code()) || use == ObjectsUse::kMake) return Fail(s);
    Log(LogLevel::kWarning, s.message() + "; files can be read and deleted meanwhile");
  }
  s3::Owner owner;
  CURVEFS_CHECK_OK(use == ObjectsUse::kMake
                       ? s3::Claim(client, location, description.uuid, description.name, &owner)
                       : s3::CheckClaim(client, location, description.uuid, &owner));
  const std::string last = owner.turn;
  if (!mount.begin_turn) return last;
  CURVEFS_TRY(owner.turn, mount.begin_turn(owner.turn));
  owed.Set(std::move(owner));
  const Status taken = owed.Take(client, location);
  if (!IsNoRoom(taken.code())) CURVEFS_CHECK_OK(taken);
  return last;
}

}  // namespace

const std::string& S3CredentialsFile() {
  static const std::string file = [] {
    const std::string named = s3::CredentialsFile([](const char* name) -> const char* {
      const char* value = std::getenv(name);
      if (value != nullptr || std::string_view(name) != "HOME") return value;
      const passwd* user = ::getpwuid(::geteuid());  // systemd does not set HOME for a mount unit
      return user != nullptr ? user->pw_dir : nullptr;
    });
    std::error_code error;
    const std::string absolute = std::filesystem::absolute(named, error).string();
    return error ? named : absolute;
  }();
  return file;
}

Result<s3::Credentials> OwnS3Keys(Disk& disk) {
  return s3::FindCredentials(
      [](const char* name) -> const char* {
        if (std::string_view(name) == "AWS_SHARED_CREDENTIALS_FILE") return S3CredentialsFile().c_str();
        return std::getenv(name);
      },
      disk);
}

Result<DataPlace> ChoosePlace(const DataPlace& remembered, bool fresh, const ObjectsOptions& options,
                              const std::string& dir) {
  DataPlace place = remembered;
  if (options.data) {
    CURVEFS_TRY(const s3::Location location, s3::Location::Parse(*options.data));
    if (fresh) {
      place.data = location.ToString();
    } else if (place.data != location.ToString()) {
      return Fail(
          Code::kInvalid,
          dir + " keeps its data in " + (place.data.empty() ? dir + "/objects" : place.data) + ", not in " +
              location.ToString() +
              "; leave --data out. To move the data make a new file system there, and copy the files");
    }
  }
  if (place.data.empty()) {
    if (!options.has_s3_settings()) return place;
    return Fail(Code::kInvalid,
                "--s3-… say how to reach a bucket, but the data of " + dir + " are in " + dir +
                    "/objects; a new file system keeps them in S3 with --data s3://BUCKET/PREFIX");
  }
  if (options.s3_region) place.s3_region = *options.s3_region;
  if (place.s3_region.empty()) place.s3_region = kDefaultRegion;
  if (options.s3_style) place.s3_style = *options.s3_style;
  if (place.s3_style.empty()) place.s3_style = "path";
  if (options.s3_ca) place.s3_ca = *options.s3_ca;
  if (options.s3_sse) place.s3_sse = *options.s3_sse;
  if (options.s3_storage_class) place.s3_storage_class = *options.s3_storage_class;
  if (auto valid = s3::ObjectSettings::Parse(place.s3_sse, place.s3_storage_class); !valid)
    return Fail(valid.error());
  if (options.s3_endpoint) {
    CURVEFS_TRY(const s3::Endpoint endpoint, s3::Endpoint::Parse(*options.s3_endpoint));
    place.s3_endpoint = endpoint.ToString();
  }
  if (place.s3_endpoint.empty()) place.s3_endpoint = s3::Endpoint::OfAws(place.s3_region).ToString();
  return place;
}

Result<OpenedObjects> OpenObjects(Disk& disk, const FsDir& dir, const DataPlace& place,
                                  const ObjectsOptions& options, ObjectsUse use,
                                  const MountedObjects& mount) {
  if (!place.data.empty()) return OpenS3Objects(disk, dir.description(), place, options, use, mount);
  OpenedObjects opened;
  opened.store = object::MakeDirectoryStore(disk, dir.objects_dir());
  return opened;
}

bool WarnIfCopy(const FsDir& dir, const OpenedObjects& opened) {
  if (dir.KnowsTurn(opened.last_turn) && !dir.IsMarkedCopy()) return false;
  Log(LogLevel::kWarning, "another copy of " + dir.path() +
                              " has been mounted, and may need the objects that nothing names here; "
                              "only 'curvefs gc --delete' deletes them");
  return true;
}

void TuneForS3(const ObjectsOptions& objects, data::DataOptions* options) {
  options->flush_threads = kRemoteFlushThreads;
  // One large file leaves a place for another's upload, and reading ahead half of them to those who wait.
  options->put_threads = static_cast<uint32_t>(std::clamp<uint64_t>(objects.s3_uploads, 2, kMostThreads) - 2);
  options->ahead_threads =
      static_cast<uint32_t>(std::clamp<uint64_t>(objects.s3_downloads / 2, 1, kMostThreads));
  options->readahead_bytes = std::max(options->readahead_bytes, options->ahead_threads * kBlockSize);
  options->far_objects = true;
  options->final_flush_timeout = objects.s3_timeout;
}

Status TuneForEncryption(data::DataOptions* options) {
  if ((options->inline_max != 0 && options->inline_max != kDefaultInlineMax) ||
      (options->staged_max != 0 && options->staged_max != kStagedInlineMax))
    return {Code::kInvalid,
            "the file system is encrypted, and keeps no content in the metadata, which are not; leave "
            "--stage-max and --inline-max out"};
  options->inline_max = options->staged_max = 0;
  options->encrypted = true;
  return {};
}

Result<OpenedObjects> OpenS3Objects(Disk& disk, const FsDescription& description, const DataPlace& place,
                                    const ObjectsOptions& options, ObjectsUse use,
                                    const MountedObjects& mount) {
  OpenedObjects opened;
  CURVEFS_TRY(const s3::Location location, s3::Location::Parse(place.data));
  CURVEFS_TRY(const s3::ClientOptions client_options, ToClientOptions(place, location, options));
  s3::ClientOptions quick = client_options;
  quick.retry_total = std::min(quick.retry_total, kProbeTries);
  quick.request_timeout = std::min(quick.request_timeout, 2 * kProbeTries);
  CURVEFS_TRY(std::shared_ptr<s3::Client> prober,
              s3::Client::Make(quick, Keys(disk, options), Clock::System()));
  auto owed = std::make_shared<OwedTurn>();
  auto look = [prober, owed, location, description, use, mount] {
    return Look(*prober, location, description, use, mount, *owed);
  };
  const auto last_turn = look();
  opened.last_turn = last_turn.value_or("");
  Status looked = last_turn ? Status() : last_turn.error();
  if (!looked.ok() && !(mount.may_be_away && looked.code() == Code::kUnavailable))
    return Fail(std::move(looked));

  CURVEFS_TRY(std::shared_ptr<s3::Client> client,
              s3::Client::Make(client_options, Keys(disk, options), Clock::System()));
  opened.stats_text = [client] { return s3::StatsText(client->stats()); };
  opened.unclaim = [client, location, uuid = description.uuid] {
    return s3::Unclaim(*client, location, uuid);
  };
  opened.give_up = [client] { client->GiveUp(); };
  opened.store = s3::MakeS3Store(client, location, [=] { return owed->Take(*client, location); });
  if (looked.ok()) return opened;

  Log(LogLevel::kWarning, looked.message() +
                              "; the file system is mounted all the same: what the cache directories hold "
                              "is served, reads of other data fail until the store is back");
  auto late = std::make_unique<object::LateStore>(std::move(opened.store),
                                                  object::LateStoreOptions{.look =
                                                                               [look] {
                                                                                 const auto seen = look();
                                                                                 return seen ? Status()
                                                                                             : seen.error();
                                                                               },
                                                                           .patience = options.s3_timeout},
                                                  std::move(looked));
  opened.reached = [store = late.get()] { return store->reached(); };
  opened.give_up = [client, prober, store = late.get()] {
    prober->GiveUp();
    store->GiveUp();
    client->GiveUp();
  };
  opened.store = std::move(late);
  return opened;
}

}  // namespace curvefs::cli
