// Transport runs the HTTP requests of many threads on one libcurl thread, over persistent connections.
//
// An "exchange" is one request and its reply. Bodies are sent from, and received into, the caller's buffers.
// Each exchange belongs to a "lane", which limits how many run concurrently and queues the others in order of
// arrival. A slow exchange occupies one slot of its lane and delays nothing else.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <span>
#include <string>
#include <utility>
#include <vector>

#include "common/base/buffer.h"
#include "common/base/clock.h"

namespace curvefs::store::cloud {

enum class Lane { kUpload, kDownload, kControl };

struct TransportOptions {
  std::string ca_file;                                // If empty, the system's CA certificates are used.
  std::array<size_t, 3> max_in_flight = {16, 32, 8};  // By Lane. Each must be at least 1.
  uint64_t upload_bytes_per_second = 0;               // For all uploads together. 0 means no limit.
  uint64_t download_bytes_per_second = 0;
  Duration connect_timeout = std::chrono::seconds(10);
  // An exchange is aborted if it transfers fewer than kStallBytes in this time, unless a bandwidth limit has
  // paused it.
  Duration stall_timeout = std::chrono::seconds(20);
};
inline constexpr uint64_t kStallBytes = 1024;
inline constexpr Duration kFailFastTimeout = std::chrono::seconds(1);  // See Transport::FailFastUntil.
inline constexpr size_t kMaxReplyText = 8 << 20;                       // The size limit of Exchange::text.

// A request and its reply.
struct Exchange {
  enum class Outcome {
    kReplied,       // The server replied with an HTTP status.
    kNoAddress,     // The host name could not be resolved.
    kNoConnection,  // The connection could not be established.
    kUntrusted,     // The server's TLS certificate failed verification.
    kTimedOut,      // The exchange timed out, stalled or was cancelled.
    kBroken,        // The connection broke before the reply was complete.
    kTooLong,       // The reply does not fit into its buffers.
  };

  // The request.
  Lane lane = Lane::kControl;
  std::string method;
  std::string url;
  std::vector<std::string> headers;   // Each is "Name: value".
  const BufferList* body = nullptr;   // Must stay unchanged until Run returns.
  std::vector<std::span<char>> into;  // Receives the body of a 2xx reply. If empty, `text` does.
  // Restarts whenever kStallBytes have been transferred. Time paused by a bandwidth limit does not count.
  Duration timeout = std::chrono::seconds(60);

  // The reply.
  Outcome outcome = Outcome::kBroken;
  std::string error;  // Describes any outcome other than kReplied.
  int status = 0;
  std::vector<std::pair<std::string, std::string>> reply_headers;  // The names are in lower case.
  std::string text;
  size_t received = 0;  // The bytes written to `into`.
  Duration waited{0};   // The time in the lane's queue.
  Duration took{0};     // The time after that.
  Duration active{0};   // The part of `took` before the transfer last made progress.

  // Returns the value of a reply header, or an empty string. `name` must be in lower case.
  std::string Header(std::string_view name) const;
};

struct TransportStats {
  uint64_t exchanges = 0, connections = 0, sent_bytes = 0, received_bytes = 0;
  uint64_t in_flight = 0, waiting = 0;  // The exchanges that are running and queued now.
};

// Thread-safe.
class Transport {
 public:
  explicit Transport(TransportOptions options);
  ~Transport();  // No call of Run may be in progress.
  Transport(const Transport&) = delete;
  Transport& operator=(const Transport&) = delete;

  // Runs the exchanges concurrently and returns when all have finished. No other thread may access them
  // meanwhile. If the calling thread is cancelled (common/base/cancellation.h), the remaining ones end with
  // kTimedOut.
  void Run(std::span<Exchange* const> exchanges);
  // Until `until`, an exchange of this lane times out after kFailFastTimeout without progress.
  void FailFastUntil(Lane lane, SteadyTime until);
  bool FailsFast(Lane lane) const;
  // Fails all running and future exchanges with kTimedOut. Used at process exit.
  void GiveUp();
  TransportStats stats() const;
  // Returns the shortest time so far from a GET or HEAD request to the start of its reply, or 0.
  Duration latency() const;

 private:
  class Driver;
  std::unique_ptr<Driver> driver_;
};

}  // namespace curvefs::store::cloud
