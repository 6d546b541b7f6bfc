#include "server/mds/state/fenced_state_writer.h"

#include <utility>

#include "common/base/injected_bug.h"
#include "common/base/log.h"

namespace curvefs::mds {
namespace {

constexpr const char* kSerial = "serial";
constexpr Duration kCommitRetryDelay = std::chrono::milliseconds(100);  // Between retries.

size_t BytesOf(const std::vector<KeyChange>& changes) {
  size_t bytes = 0;
  for (const KeyChange& change : changes) bytes += change.key.size() + change.value.value_or("").size();
  return bytes;
}

}  // namespace

FencedStateWriter::FencedStateWriter(Loop& loop, Coordinator& coordinator, StateWriterOptions options,
                                     Condition fence, std::function<void(const Status&)> failed)
    : loop_(loop),
      coordinator_(coordinator),
      options_(std::move(options)),
      fence_(std::move(fence)),
      failed_(std::move(failed)) {}

FencedStateWriter::~FencedStateWriter() {
  stopped_ = true;
  for (Done& done : std::exchange(sent_, {}))
    done(Status(Code::kTimedOut,
                "the MDS lost leadership while committing; the change may have been applied"));
  for (QueuedAppend& waiting : std::exchange(queue_, {})) waiting.done(Status(Code::kNotLeader));
}

void FencedStateWriter::Load(std::function<void(Result<Pairs>)> done) {
  LoadPage(std::make_shared<Pairs>(), options_.prefix, 0, std::move(done));
}

void FencedStateWriter::LoadPage(std::shared_ptr<Pairs> pairs, std::string from, Revision at,
                                 std::function<void(Result<Pairs>)> done) {
  const KeyRange rest{std::move(from), KeyRange::Prefix(options_.prefix).end};
  coordinator_.List(
      rest, options_.page, at, options_.read_timeout, alive_.Guard([=, this](Result<Listing>&& listing) {
        if (!listing) {
          // etcd compacted the revision that was being read, so start again.
          if (listing.error().code() == Code::kStale) return Load(done);
          return done(curvefs::Fail(listing.error()));
        }
        for (Entry& entry : listing->entries) {
          std::string key = entry.key.substr(options_.prefix.size());
          if (key == kSerial) {
            serial_changed_ = entry.changed;
          } else {
            pairs->emplace_back(std::move(key), std::move(entry.value));
          }
        }
        if (!listing->more) return done(std::move(*pairs));
        LoadPage(pairs, listing->entries.back().key + '\0', at != 0 ? at : listing->revision, done);
      }));
}

void FencedStateWriter::Append(std::vector<KeyChange> changes, Done done) {
  CURVEFS_CHECK(changes.size() <= kMaxAppend);
  if (stopped_) return loop_.Post([done = std::move(done)] { done(Status(Code::kNotLeader)); });
  if (BytesOf(changes) > kMaxAppendBytes) {
    return loop_.Post([done = std::move(done)] {
      done(Status(Code::kTooBig, "the change to the cluster state exceeds 512 KiB"));
    });
  }
  queue_.push_back({std::move(changes), std::move(done)});
  if (!in_flight_) SendNextGroup();
}

std::string FencedStateWriter::SerialValue() const {
  return std::to_string(fence_.revision) + "/" + std::to_string(number_);
}

// Sends as many queued changes as fit into one transaction. The last change to a key wins.
void FencedStateWriter::SendNextGroup() {
  std::map<std::string, KeyChange> changes;
  size_t bytes = 0;
  while (!queue_.empty() && !stopped_) {
    QueuedAppend& next = queue_.front();
    bytes += BytesOf(next.changes);
    if (!sent_.empty() &&
        (changes.size() + next.changes.size() > kMaxAppend || bytes > kMaxTransactionBytes / 2))
      break;
    for (KeyChange& change : next.changes) changes[change.key] = std::move(change);
    sent_.push_back(std::move(next.done));
    queue_.pop_front();
  }
  if (sent_.empty()) return;
  if (changes.empty()) {
    // Only empty appends are queued. Complete them asynchronously, like all others.
    in_flight_ = true;
    return loop_.Post(alive_.Guard([this] { OnCommitted(serial_changed_); }));
  }
  in_flight_ = true;
  outcome_unknown_ = false;
  ++number_;
  const std::string serial = options_.prefix + kSerial;
  transaction_ = {};
  if (!InjectedBug("unfenced_state_write")) {
    transaction_.conditions = {fence_, {serial, Condition::Of::kChanged, serial_changed_}};
  }
  transaction_.changes.push_back({serial, SerialValue(), {}});
  for (auto& [key, change] : changes) {
    change.key = options_.prefix + change.key;
    transaction_.changes.push_back(std::move(change));
  }
  Attempt();
}

void FencedStateWriter::Attempt() {
  coordinator_.Commit(transaction_, options_.commit_timeout,
                      alive_.Guard([this](const Result<CommitResult>& outcome) { OnReply(outcome); }));
}

void FencedStateWriter::OnReply(const Result<CommitResult>& outcome) {
  if (outcome && outcome->succeeded) return OnCommitted(outcome->revision);
  if (outcome) {
    // An earlier attempt may have committed, which would also fail the condition.
    if (outcome_unknown_) return CheckSerial(true);
    return Fail({Code::kFenced, "another MDS has become the leader"});
  }
  if (outcome.error().code() != Code::kTimedOut && outcome.error().code() != Code::kUnavailable)
    return Fail(outcome.error());
  ++unknown_;
  if (!outcome_unknown_)
    LogWarning("failed to commit to etcd; retrying, and further changes must wait",
               {{"error", outcome.error()}});
  outcome_unknown_ = true;
  CheckSerial(false);
}

// Finds out whether the transaction in flight has committed. `refused` means that its conditions failed.
void FencedStateWriter::CheckSerial(bool refused) {
  coordinator_.Get(options_.prefix + kSerial, options_.read_timeout,
                   alive_.Guard([=, this](const Result<std::optional<Entry>>& serial) {
                     // Retry until the election notices that etcd is unreachable.
                     if (!serial)
                       return loop_.After(kCommitRetryDelay,
                                          alive_.Guard([=, this] { CheckSerial(refused); }));
                     if (*serial && (*serial)->value == SerialValue()) return OnCommitted((*serial)->changed);
                     // Not committed yet. Retry unless another leader has written the serial key.
                     if (refused || (*serial ? (*serial)->changed : 0) != serial_changed_)
                       return Fail({Code::kFenced, "another MDS has become the leader"});
                     loop_.After(kCommitRetryDelay, alive_.Guard([this] { Attempt(); }));
                   }));
}

void FencedStateWriter::OnCommitted(Revision revision) {
  if (!transaction_.changes.empty()) ++commits_;
  serial_changed_ = revision;
  transaction_ = {};
  in_flight_ = false;
  auto send_next = alive_.Guard([this] {
    if (!in_flight_) SendNextGroup();
  });
  for (Done& done : std::exchange(sent_, {})) done(Status());
  send_next();
}

void FencedStateWriter::Fail(const Status& status) {
  stopped_ = true;
  const auto failed = failed_;
  for (Done& done : std::exchange(sent_, {}))
    done(outcome_unknown_ ? Status(Code::kTimedOut, status.message()) : Status(Code::kNotLeader));
  for (QueuedAppend& waiting : std::exchange(queue_, {})) waiting.done(Status(Code::kNotLeader));
  failed(status);
}

}  // namespace curvefs::mds
