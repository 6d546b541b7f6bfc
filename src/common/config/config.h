// The options of a mount, a metaserver and an MDS.
//
// Each option is declared once, as a row in mount_options.cc or server_options.cc. That
// row defines the flag --NAME, the key in `-o` lists or in the configuration file, the environment variable
// CURVEFS_NAME, the valid range, the help text and the entry in docs/reference/configuration.md. The fields
// of the structs below are documented there. Sizes are in bytes, and ratios are in thousandths.
#pragma once

#include <cstdint>
#include <functional>
#include <set>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

#include "common/base/clock.h"
#include "common/base/limits.h"
#include "common/base/status.h"
#include "common/net/tls.h"

namespace curvefs::config {

// What all three programs have.
struct Config {
  std::string cluster;
  std::string metrics;
  std::string tls_ca, tls_cert, tls_key;
  std::string log_file;
  std::string log_level = "info";

  std::set<std::string> given;             // The names of the options that were set, from any source.
  std::set<std::string> from_environment;  // The subset of `given` whose value came from the environment.

  bool is_given(std::string_view name) const { return given.contains(std::string(name)); }
  bool is_explicit(const std::string& name) const {
    return is_given(name) && !from_environment.contains(name);
  }
  net::TlsFiles tls() const { return {.ca = tls_ca, .cert = tls_cert, .key = tls_key}; }
};

// MS_NOSYMFOLLOW, which glibc lacks before version 2.33.
inline constexpr uint64_t kMountNoSymfollow = 256;

struct MountConfig : Config {
  bool read_only = false;
  std::string subdir;
  std::string snapshot;
  std::string meta_engine = "memory";
  uint64_t capacity = 0;
  uint64_t inodes = 0;
  Duration commit_interval = std::chrono::seconds(1);
  uint64_t checkpoint_journal = 256 << 20;
  uint64_t cache_size = uint64_t{100} << 30;
  uint64_t memory_cache_size = 512 << 20;
  std::string cache_dir;  // Separated by colons.
  std::string cache_group, cache_listen;
  uint64_t free_space_ratio = 100;
  bool writeback = false;
  std::string compress = "none";
  std::string encrypt_passphrase_file;
  std::string encrypt_rsa_key;
  uint64_t inline_max = kDefaultInlineMax;
  uint64_t stage_max = kStagedInlineMax;
  bool sync_close = false;
  bool sync_metadata = false;
  Duration trash = Duration();
  std::string atime = "relatime";
  uint64_t threads = 0;
  bool allow_other = false, allow_idmap = false;
  bool root_squash = false, all_squash = false;
  uint64_t anon_uid = 65534, anon_gid = 65534;
  Duration timeout = Duration();
  uint64_t metadata_cache_size = 256 << 20;
  bool direct_io = false;
  Duration upload_wait = std::chrono::seconds(60);
  std::string token_file;
  std::string data;
  std::string s3_endpoint;
  std::string s3_region;
  std::string s3_style = "path";
  std::string s3_ca;
  std::string s3_sse, s3_storage_class;
  std::string s3_payload = "auto";
  uint64_t s3_uploads = 16;
  uint64_t s3_upload_limit = 0;
  uint64_t s3_download_limit = 0;
  Duration s3_timeout = std::chrono::seconds(60);

  // The remaining fields are not options.
  uint64_t kernel_flags = 0;  // Flags for mount(2), such as MS_NODEV.
  // Flags that an option such as "suid" cleared explicitly. A default does not set them again.
  uint64_t cleared_kernel_flags = 0;
};

struct ServerConfig : Config {
  explicit ServerConfig(std::string address) : listen(std::move(address)) { log_file = "-"; }

  std::string listen, advertise;
  std::string metrics_scheme = "http";
  bool insecure = false;
};

struct MetaserverConfig : ServerConfig {
  MetaserverConfig() : ServerConfig("127.0.0.1:8200") {}

  std::string dir;
  uint64_t id = 0;
  std::string grpc_listen;
  std::string mds, pool = "default", zone = "default", host_name;
  uint64_t loops = 1;
  std::string meta_engine = "memory";
  uint64_t metadata_cache_size = 256 << 20;
  Duration heartbeat = std::chrono::milliseconds(60);
  Duration session_timeout = std::chrono::seconds(30);
  bool read_lease = true;
  uint64_t checkpoint_entries = 100'000;
  uint64_t checkpoint_rate = 64 << 20;
  uint64_t client_rate = 100'000;
  Duration scrub_interval = std::chrono::hours(6);
  bool maintenance = true;
  uint64_t maintenance_rate = 64 << 20;
};

struct MdsConfig : ServerConfig {
  MdsConfig() : ServerConfig("127.0.0.1:8300") { cluster = "curvefs"; }

  std::string etcd;
  std::string etcd_ca, etcd_cert, etcd_key;
  std::string master_key_file;
  Duration election_timeout = std::chrono::seconds(3);
  Duration lease_time = std::chrono::seconds(10);
  Duration periodic_get_time = std::chrono::seconds(2);
  Duration get_timeout = std::chrono::seconds(10);
  Duration heartbeat_interval = std::chrono::seconds(5);
  Duration unstable_after = std::chrono::seconds(20);
  Duration offline_after = std::chrono::minutes(10);
  uint64_t copyset_records = 16'000'000;
  uint64_t share_copysets_after = 16;
  bool require_tokens = false;
  bool invitations = false;
};

enum class OptionKind { kSwitch, kSize, kCount, kRatio, kDuration, kChoice, kText };

// The group of the settings that exist only for tests. They are parsed like options, but the help, the shell
// completion and the reference page omit them, and any release may change them.
inline constexpr std::string_view kTestSettings = "Test settings";

// The declaration of one option.
struct Option {
  // A field of a struct that derives from Config. Use it only with an object of that struct.
  struct Member {
    template <typename T, typename Owner>
    Member(T Owner::* field) : pointer(static_cast<T Config::*>(field)) {}  // NOLINT: implicit by design.
    std::variant<bool Config::*, uint64_t Config::*, Duration Config::*, std::string Config::*> pointer;
  };

  std::string_view name;  // Without the leading dashes.
  OptionKind kind;
  Member member;  // The field that holds the value.
  // The valid range, inclusive: bytes for kSize, thousandths for kRatio and milliseconds for kDuration.
  uint64_t min = 0, max = 0;
  std::string_view choices;     // For kChoice, the valid values, separated by '|'.
  std::string_view value_name;  // The placeholder for the value in --help, such as "FILE".
  std::string_view help;        // Complete sentences.
  std::string_view group;       // The heading under which the option is listed.
  bool basic = false;           // If a table has basic options, only --help-all lists its other ones.
  std::string default_value;    // As a user would write it. May be empty.

  bool hidden() const { return group == kTestSettings; }
  std::string Environment() const;  // For example, "CURVEFS_COMMIT_INTERVAL".
  std::string Values() const;       // The valid values, such as "0 to 128KiB" or "memory or rocksdb".
};

// The options of each program. Options of one group are adjacent.
std::span<const Option> MountOptionTable();
std::span<const Option> MetaserverOptionTable();
std::span<const Option> MdsOptionTable();

// Pairs of option name and unparsed value.
using OptionValues = std::vector<std::pair<std::string, std::string>>;
// Looks up an environment variable, as std::getenv does.
using GetEnv = std::function<const char*(const char*)>;

// Returns null if there is no such option. Underscores in `name` match dashes.
const Option* FindMountOption(std::string_view name);

// Parses `text` and sets the option, which must be from the table of `config`. Returns kInvalid, with the
// name and the valid values of the option, if the text is not one of them.
Status SetOption(Config* config, const Option& option, std::string_view text);

// Returns whether ApplyMountOptions knows the name of this item of a list. It does not check the value.
bool IsKnownMountOption(std::string_view item);

// Applies a comma-separated list as in fstab(5). An item is a standard mount option, NAME=VALUE, or the name
// of a switch. Returns kInvalid for an unknown option or an invalid value.
Status ApplyMountOptions(MountConfig* config, std::string_view list);

// Builds the configuration of a mount. Flags override `-o` lists, which override the environment. Every name
// in `flags` must be in the option table.
Result<MountConfig> MakeMountConfig(const GetEnv& getenv, const std::vector<std::string>& option_lists,
                                    const OptionValues& flags);

// Builds the configuration of a server. Flags override the environment, which overrides the file named by the
// flag "config". Every other name in `flags` must be in the option table.
Result<MetaserverConfig> MakeMetaserverConfig(const GetEnv& getenv, const OptionValues& flags);
Result<MdsConfig> MakeMdsConfig(const GetEnv& getenv, const OptionValues& flags);

// Parses a server's configuration file, in which a line `NAME = VALUE` has the effect of `--NAME VALUE`.
// Returns kInvalid unless it is TOML with only strings, numbers and booleans. `path` is for error messages.
Result<OptionValues> ParseConfigFile(std::string_view text, const std::string& path);

// Returns one line "mount.NAME = VALUE" per option, for the virtual file .curvefs.config.
std::string ConfigText(const MountConfig& config);
// Returns the contents of docs/reference/configuration.md.
std::string ConfigMarkdown();

}  // namespace curvefs::config
