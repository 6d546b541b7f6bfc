#include "client/rpc/open_inodes.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "base/log.h"

namespace curvefs::client {
namespace {

constexpr size_t kAtOnce = 10'000;  // as many as a server takes
constexpr Duration kTimeToSay = std::chrono::milliseconds(100);

}  // namespace

using proto::MetaCall;

OpenInodes::OpenInodes(CopysetClient& copyset, Duration linger)
    : copyset_(copyset), later_(linger, [this] { SayClosed(); }), say_(kUnsaid, [this] { SayOpened(); }) {
  copyset_.OnForgetting([this](std::span<const InodeId> inodes) { return Forgetting(inodes); });
}

OpenInodes::~OpenInodes() {
  copyset_.OnForgetting(nullptr);
  say_.Stop();
  later_.Stop();
}

Result<std::optional<meta::Inode>> OpenInodes::Open(InodeId inode) {
  {
    MutexLock lock(mu_);
    Entry& entry = open_[inode];
    ++entry.count;
    if (entry.held) return std::optional<meta::Inode>();
  }
  // Counted before: if it is to be forgotten from here on, that finds it. With little time left the leader
  // might not ask.
  if (auto kept = copyset_.leases().Inode(inode);
      kept && kept->nlink > 0 && copyset_.leases().Holds(*kept) > kTimeToSay) {
    {
      MutexLock lock(mu_);
      unsaid_.insert(inode);
    }
    say_.Schedule();
    return std::optional(*std::move(kept));
  }
  Result<meta::Inode> said = Say(inode);
  if (said) return std::optional(*std::move(said));
  Close(inode);
  return Fail(said.error());
}

Result<meta::Inode> OpenInodes::Say(InodeId inode) {
  proto::OpenInodeRequest request;
  request.add_inode_id(inode.value);
  request.set_with_inodes(true);
  {
    MutexLock lock(mu_);
    request.set_order(++order_);
    if (auto it = open_.find(inode); it != open_.end()) it->second.told = true;
  }
  ASSIGN_OR_RETURN(const auto response, copyset_.ReadKept<proto::OpenInodeResponse>(
                                            MetaCall::kOpenInode, request,
                                            [](const proto::OpenInodeResponse& r, LeaseCache::Answer* says) {
                                              for (const proto::Inode& i : r.inode())
                                                says->inodes.push_back(FromWire(i));
                                            },
                                            true));
  if (response.status_size() != 1) return Fail(Code::kIo, "an answer for other inodes than were asked about");
  if (response.status(0) != proto::OK) return Fail(Code::kStale);
  if (response.inode_size() != 1) return Fail(Code::kIo, "an answer without the attributes asked for");
  meta::Inode found = FromWire(response.inode(0));
  MutexLock lock(mu_);
  if (auto it = open_.find(inode); it != open_.end()) it->second.held = true;
  return found;
}

// Of these, or of all, what it is not known that the leader has heard of. Nor is it after this, which may be
// lost on its way.
CopysetClient::Opened OpenInodes::Forgetting(std::span<const InodeId> inodes) {
  CopysetClient::Opened opened;
  MutexLock lock(mu_);
  auto add = [&](InodeId inode, Entry* entry) {
    if (entry->count == 0 || entry->held) return;
    entry->told = true;
    opened.inodes.push_back(inode);
  };
  if (inodes.empty()) {
    for (auto& [inode, entry] : open_) add(inode, &entry);
  }
  for (const InodeId inode : inodes) {
    if (auto it = open_.find(inode); it != open_.end()) add(inode, &it->second);
  }
  if (!opened.inodes.empty()) opened.order = ++order_;
  return opened;
}

void OpenInodes::SayOpened() {
  MutexLock saying(saying_);
  for (;;) {
    proto::OpenInodeRequest request;
    {
      MutexLock lock(mu_);
      while (!unsaid_.empty() && request.inode_id_size() < static_cast<int>(kAtOnce)) {
        auto it = open_.find(unsaid_.extract(unsaid_.begin()).value());
        if (it == open_.end() || it->second.count == 0 || it->second.held) continue;
        it->second.told = true;
        request.add_inode_id(it->first.value);
      }
      if (request.inode_id_size() == 0) return;
      request.set_order(++order_);
    }
    auto response = copyset_.InSession<proto::OpenInodeResponse>(MetaCall::kOpenInode, request);
    {
      MutexLock lock(mu_);
      for (const uint64_t id : request.inode_id()) {
        auto it = open_.find(InodeId(id));
        if (it == open_.end()) continue;
        it->second.held = it->second.held || response.has_value();
        if (!response) unsaid_.insert(it->first);
      }
    }
    if (response) continue;
    Log(LogLevel::kWarning,
        "opening " + std::to_string(request.inode_id_size()) + " inodes: " + response.error().ToString());
    return say_.Schedule();
  }
}

void OpenInodes::Close(InodeId inode) {
  MutexLock lock(mu_);
  auto it = open_.find(inode);
  if (it == open_.end() || it->second.count == 0 || --it->second.count > 0) return;
  closed_.push_back(inode);
  later_.Schedule();
}

// Those that nobody has opened again, at most kAtOnce.
std::vector<InodeId> OpenInodes::TakeClosed(uint64_t* order) {
  const size_t n = std::min(closed_.size(), kAtOnce);
  std::vector<InodeId> taken;
  taken.reserve(n);
  for (size_t i = 0; i < n; ++i) {
    auto it = open_.find(closed_[i]);
    if (it == open_.end() || it->second.count > 0) continue;
    if (it->second.told) taken.push_back(closed_[i]);
    open_.erase(it);
  }
  closed_.erase(closed_.begin(), closed_.begin() + static_cast<ptrdiff_t>(n));
  *order = ++order_;
  return taken;
}

void OpenInodes::SayClosed() {
  MutexLock saying(saying_);
  for (;;) {
    proto::CloseInodeRequest request;
    {
      MutexLock lock(mu_);
      if (closed_.empty()) return;
      uint64_t order = 0;
      for (InodeId inode : TakeClosed(&order)) request.add_inode_id(inode.value);
      request.set_order(order);
    }
    if (request.inode_id_size() == 0) continue;
    auto response = copyset_.InSession<proto::CloseInodeResponse>(MetaCall::kCloseInode, request);
    if (!response)
      Log(LogLevel::kWarning,
          "closing " + std::to_string(request.inode_id_size()) + " inodes: " + response.error().ToString());
  }
}

OpenInodes::Creating OpenInodes::BeginCreate() {
  MutexLock lock(mu_);
  return {++order_, rounds_};
}

Status OpenInodes::Created(const Creating& creating, InodeId inode) {
  {
    MutexLock lock(mu_);
    Entry& entry = open_[inode];
    ++entry.count;
    // SayAgain of a later leader finds it from now on; an earlier one has not.
    entry.told = true;
    entry.held = entry.held || rounds_ == creating.round;
    if (entry.held) return {};
  }
  auto said = Say(inode);
  return said ? Status() : said.error();
}

size_t OpenInodes::size() {
  MutexLock lock(mu_);
  return static_cast<size_t>(std::ranges::count_if(open_, [](const auto& e) { return e.second.count > 0; }));
}

void OpenInodes::Note(InodeId inode) {
  MutexLock lock(mu_);
  ++open_[inode].count;
}

Status OpenInodes::SayAgain() {
  std::vector<InodeId> inodes;
  uint64_t order = 0;
  {
    MutexLock lock(mu_);
    for (auto& [inode, entry] : open_) {
      inodes.push_back(inode);
      entry.told = true;
    }
    order = ++order_;
    ++rounds_;
  }
  Status failure;
  for (size_t at = 0; at < inodes.size(); at += kAtOnce) {
    proto::OpenInodeRequest request;
    request.set_order(order);
    request.set_again(true);
    for (size_t i = at; i < std::min(at + kAtOnce, inodes.size()); ++i) request.add_inode_id(inodes[i].value);
    auto response = copyset_.InSession<proto::OpenInodeResponse>(MetaCall::kOpenInode, request);
    if (response) continue;
    failure = response.error();
    Log(LogLevel::kWarning, "telling the leader what is open: " + failure.ToString());
  }
  return failure;
}

}  // namespace curvefs::client
