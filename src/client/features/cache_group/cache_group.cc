#include "client/features/cache_group/cache_group.h"

#include <algorithm>
#include <charconv>
#include <random>
#include <utility>

#include "common/base/format.h"
#include "common/base/gcm.h"
#include "common/base/log.h"
#include "common/base/printable.h"

namespace curvefs::group {
namespace {

uint64_t NewMemberNumber() {
  std::random_device random;
  return uint64_t{random()} << 32 | random() | 1;
}

// Errors are ignored. A member with a new id only owns other objects than those that it has cached.
uint64_t LoadMemberId(Disk& disk, const std::string& path) {
  uint64_t id = 0;
  const std::string text = disk.ReadWholeFile(path, /*max_bytes=*/64).value_or("");
  std::from_chars(text.data(), text.data() + text.size(), id);
  if (id == 0) (void)disk.WriteFileAtomically(path, fmt::format("{}\n", id = NewMemberNumber()));
  return id;
}

}  // namespace

CacheGroup::CacheGroup(GroupOptions options, std::unique_ptr<client::MdsClient> mds,
                       std::shared_ptr<net::TlsContext> tls)
    : options_(std::move(options)), mds_(std::move(mds)), peers_(std::move(tls), options_.subdir) {
  request_.set_fs_id(options_.fs.value);
  request_.set_token(options_.token);
  request_.set_group(options_.name);
  request_.set_first(true);
  report_.set_name(ToPrintable(options_.name));
}

Result<std::unique_ptr<CacheGroup>> CacheGroup::Create(GroupOptions options) {
  ASSIGN_OR_RETURN(auto mds, client::MdsClient::Create({.servers = options.mds, .tls = options.tls}));
  ASSIGN_OR_RETURN(auto tls, net::LoadTls(options.tls));
  return std::unique_ptr<CacheGroup>(new CacheGroup(std::move(options), std::move(mds), std::move(tls)));
}

Status CacheGroup::Serve(Disk& disk, store::DiskCacheStore& cache, client::MetaClient& meta,
                         const MemberOptions& options) {
  proto::CacheMember member;
  member.set_id(LoadMemberId(disk, options.id_file));
  member.set_incarnation(NewMemberNumber());
  member.set_capacity(options.capacity);
  ASSIGN_OR_RETURN(const auto tls, net::LoadTls(options_.tls));
  if (tls != nullptr) {
    ASSIGN_OR_RETURN(*member.mutable_certificate(), tls->UseTemporaryCertificate());
  }
  const bool local = std::ranges::all_of(options_.mds, &net::IsLoopbackHost, &net::Address::host);
  const net::Address address = options.listen.value_or(net::Address{local ? "127.0.0.1" : ""});
  const auto refresh_soon = [this] {
    const MutexLock lock(mu_);
    outdated_ = true;
    task_.ScheduleAt(earliest_refresh_at_);
  };
  const auto authorize = std::bind_front(&TenantCheck::Allows, &tenants_.emplace(meta, options.encoded));
  ASSIGN_OR_RETURN(auto server,
                   MemberServer::Start(cache, {address, tls, member.incarnation(), authorize, refresh_soon}));
  member.set_address(
      net::Address{address.host.empty() ? "0.0.0.0" : address.host, server->port()}.ToString());
  *request_.mutable_member() = std::move(member);
  reader_.SetOwnCache(cache_ = &cache, [this](const store::ObjectName& name) {
    const MutexLock lock(mu_);
    return server_ != nullptr ? server_->FindWriter(name) : 0;
  });
  const MutexLock lock(mu_);
  server_ = std::move(server);
  return {};
}

Status CacheGroup::Join() {
  Status s = Refresh();
  ScheduleRefresh();
  return s;
}

void CacheGroup::Leave() {
  RelockableMutexLock lock(mu_);
  std::unique_ptr<MemberServer> server = std::move(server_);
  lock.Unlock();
  mds_->Stop();
  task_.Stop();
  server.reset();
  peers_.SetMembers({});  // Prefetches must not delay the exit.
}

Status CacheGroup::Refresh() {
  // A revoked client loses its access after two changes of the ticket. Only the replies of the MDS count, so
  // the group continues to work while the MDS is unreachable.
  constexpr int kRefreshesPerTicket = 10;
  if (request_.has_member() && ticket_uses_left_ <= 0) {
    ASSIGN_OR_RETURN(const DataKey ticket, DataKey::Random());
    request_.mutable_member()->set_ticket(std::string(ticket.view()));
    ticket_uses_left_ = kRefreshesPerTicket;
    const MutexLock lock(mu_);
    if (server_ != nullptr) server_->SetTicket(request_.member().ticket());
  }
  request_.set_session_id(options_.session());
  const auto list = mds_->Call<proto::JoinCacheGroupResponse>("MdsService/JoinCacheGroup", request_);
  if (list) {
    peers_.SetMembers(*list);
    std::set<uint64_t> started;
    for (const auto known = std::exchange(incarnations_, {});
         const proto::CacheMember& member : list->member()) {
      incarnations_.insert(member.incarnation());
      if (!known.contains(member.incarnation())) started.insert(member.id());
    }
    if (!started.empty()) reader_.AnnounceWritesTo(started);
    CacheRequest joined;
    joined.set_kind(CacheRequest::JOINED);
    for (const proto::CacheMember& member : list->member()) {
      if (!request_.first() || !request_.has_member()) break;
      if (member.id() == list->own_id()) {
        LogInfo("serving the cache group", {{"group", options_.name}, {"address", member.address()}});
      } else {
        peers_.Notify(member.id(), joined);
      }
    }
    request_.set_first(false);
  }
  const MutexLock lock(mu_);
  report_.set_error(TruncatePrintable(StatusOnly(list).message(), /*max_bytes=*/256));
  return StatusOnly(list);
}

void CacheGroup::ScheduleRefresh() {
  // The load on the MDS grows with the square of the number of members, so large groups ask less often.
  constexpr Duration kInterval = std::chrono::seconds(2), kIntervalPerMember = std::chrono::milliseconds(20);
  const SteadyTime now = Clock::System().Steady();
  const Duration for_members = kIntervalPerMember * std::ssize(peers_.view()->usable);
  if (regular_refresh_at_ == SteadyTime()) regular_refresh_at_ = now + kInterval + for_members;
  const MutexLock lock(mu_);
  earliest_refresh_at_ = now + for_members / 4;
  task_.ScheduleAt(outdated_ ? earliest_refresh_at_ : regular_refresh_at_);
}

void CacheGroup::RefreshAndSchedule() {
  {
    const MutexLock lock(mu_);
    outdated_ = false;
    earliest_refresh_at_ = SteadyTime::max();
  }
  const Status s = Refresh();
  if (Clock::System().Steady() >= regular_refresh_at_) {
    regular_refresh_at_ = {};
    // A member that the MDS has rejected changes its ticket too, which locks all clients out.
    ticket_uses_left_ -= request_.has_member() && s != Code::kUnavailable;
  }
  ScheduleRefresh();
}

proto::CacheGroupReport CacheGroup::MakeReport() const {
  constexpr size_t kMaxAvoided = 8;
  const auto view = peers_.view();
  const MutexLock lock(mu_);
  proto::CacheGroupReport report = report_;
  report.set_hits(reader_.counters().hits);
  report.set_misses(reader_.counters().misses);
  if (server_ != nullptr) {
    report.set_cached_bytes(cache_->stats().bytes);
    report.set_damaged_objects(cache_->stats().damaged);
    report.set_disk_fails(!cache_->CanFill());
    report.set_served_bytes(server_->served_bytes());
  }
  for (const auto& [address, reason] : view->avoided) {
    if (report.avoided().size() < kMaxAvoided) (*report.mutable_avoided())[address] = reason;
  }
  return report;
}

std::string CacheGroup::StatsText() const {
  const auto view = peers_.view();
  const GroupReader::Counters& c = reader_.counters();
  std::string text;
  for (const auto& [name, value] : std::initializer_list<std::pair<const char*, uint64_t>>{
           {"members", view->usable.size() + view->avoided.size()},
           {"members_avoided", view->avoided.size()},
           {"serving", view->own_id != 0},
           {"hits", c.hits},
           {"misses", c.misses},
           {"fallbacks", c.fallbacks},
           {"corrupt_replies", c.corrupt_replies},
           {"received_bytes", c.received_bytes},
           {"served_bytes", MakeReport().served_bytes()},
       }) {
    text += fmt::format("group_{} {}\n", name, value);
  }
  return text;
}

}  // namespace curvefs::group
