#include "test/integration/cluster/workers.h"

#include <sys/stat.h>

#include <optional>

namespace curvefs::cluster {

struct Workers::Worker {
  size_t number = 0;
  uint64_t copyset = 0, dir = 0, next_name = 0;
  std::map<std::string, uint64_t> files;  // Maps names to inodes.
  std::mt19937_64 random;

  std::string Any() {
    auto it = files.begin();
    std::advance(it, static_cast<long>(random() % files.size()));
    return it->first;
  }
  std::string New() { return "w" + std::to_string(number) + "-" + std::to_string(++next_name); }
};

Workers::Workers(Cluster& cluster, size_t copysets, size_t workers, uint64_t seed, bool omit_request_ids)
    : cluster_(cluster), copysets_(copysets), omit_request_ids_(omit_request_ids) {
  for (size_t i = 0; i < workers; ++i) {
    workers_.push_back(std::make_unique<Worker>());
    workers_[i]->number = i;
    workers_[i]->copyset = 1 + i % copysets;
    workers_[i]->random.seed(seed * 1000 + i);
  }
}

Workers::~Workers() = default;

uint64_t Workers::Now() const {
  return static_cast<uint64_t>(cluster_.loop().clock().Steady().time_since_epoch().count());
}

void Workers::RecordViolation(const std::string& what) {
  if (violation_.empty()) violation_ = what;
  stop_ = true;
}

void Workers::Expect(const Worker& w, const char* what, const std::string& name, Code got, Code wanted) {
  if (got == wanted) return;
  RecordViolation("worker " + std::to_string(w.number) + ": " + what + " " + name + " in copyset " +
                  std::to_string(w.copyset) + " returned '" + std::string(CodeName(got)) + "', expected '" +
                  std::string(CodeName(wanted)) + "'");
}

template <typename Response, typename Request>
void Workers::Mutate(Worker& w, const char* name, Request request,
                     std::function<void(const Response&)> then) {
  auto done = [this, &w, then = std::move(then)](const Result<std::string>& bytes) {
    Response response;
    CURVEFS_CHECK(bytes && response.ParseFromString(*bytes));
    then(response);
    ++done_;
    Step(w);
  };
  if (omit_request_ids_)
    return cluster_.client().Read(w.copyset, MetaMethodNumber(name), std::move(request), done);
  cluster_.client().Mutate(w.copyset, MetaMethodNumber(name), std::move(request), done);
}

template <typename Response, typename Request>
void Workers::Read(Worker& w, const char* name, Request request, std::function<void(const Response&)> then) {
  cluster_.client().Read(w.copyset, MetaMethodNumber(name), std::move(request),
                         [this, &w, then = std::move(then)](const Result<std::string>& bytes) {
                           Response response;
                           CURVEFS_CHECK(bytes && response.ParseFromString(*bytes));
                           then(response);
                           ++done_;
                           Step(w);
                         });
}

Status Workers::Prepare() {
  // While `stop_` is set, a worker does not continue after its current operation.
  stop_ = true;
  auto create = [&](Worker& w, uint64_t parent, const std::string& name, uint32_t mode) -> Result<uint64_t> {
    proto::CreateRequest request;
    request.set_parent_inode_id(parent);
    request.set_name(name);
    request.set_mode(mode);
    uint64_t inode = 0;
    ++running_;
    Mutate<proto::CreateResponse>(w, "Create", request,
                                  [&](const proto::CreateResponse& r) { inode = r.inode().inode_id(); });
    cluster_.loop().RunUntil([&] { return running_ == 0; }, std::chrono::seconds(30));
    if (inode == 0) return Fail(Code::kTimedOut, "cannot create " + name);
    return inode;
  };
  for (size_t c = 1; c <= copysets_; ++c) {
    for (uint64_t r = 0; r < kRegisters; ++r) {
      ASSIGN_OR_RETURN(const uint64_t inode,
                       create(*workers_.at(c - 1), 1, "register" + std::to_string(r), S_IFREG | 0644));
      registers_[c].push_back(inode);
    }
  }
  for (auto& w : workers_) {
    ASSIGN_OR_RETURN(w->dir, create(*w, 1, "dir" + std::to_string(w->number), S_IFDIR | 0755));
  }
  return {};
}

void Workers::Begin() {
  stop_ = false;
  for (auto& w : workers_) {
    ++running_;
    Step(*w);
  }
}

bool Workers::End(Duration limit) {
  stop_ = true;
  return cluster_.loop().RunUntil([&] { return running_ == 0; }, limit);
}

void Workers::Step(Worker& w) {
  if (stop_) {
    --running_;
    return;
  }
  const uint64_t dice = w.random() % 100;
  if (dice < 30 || w.files.empty()) {
    const std::string name = w.New();
    proto::CreateRequest request;
    request.set_parent_inode_id(w.dir);
    request.set_name(name);
    request.set_mode(S_IFREG | 0644);
    return Mutate<proto::CreateResponse>(w, "Create", request,
                                         [this, &w, name](const proto::CreateResponse& r) {
                                           Expect(w, "create", name, StatusOf(r.header()).code(), Code::kOk);
                                           w.files[name] = r.inode().inode_id();
                                         });
  }
  if (dice < 45) {
    const std::string name = w.Any();
    proto::UnlinkRequest request;
    request.set_parent_inode_id(w.dir);
    request.set_name(name);
    return Mutate<proto::UnlinkResponse>(w, "Unlink", request,
                                         [this, &w, name](const proto::UnlinkResponse& r) {
                                           Expect(w, "unlink", name, StatusOf(r.header()).code(), Code::kOk);
                                           w.files.erase(name);
                                         });
  }
  if (dice < 55) {
    const std::string from = w.Any(), to = w.New();
    proto::RenameRequest request;
    request.set_parent_inode_id(w.dir);
    request.set_name(from);
    request.set_new_parent_inode_id(w.dir);
    request.set_new_name(to);
    return Mutate<proto::RenameResponse>(w, "Rename", request,
                                         [this, &w, from, to](const proto::RenameResponse& r) {
                                           Expect(w, "rename", from, StatusOf(r.header()).code(), Code::kOk);
                                           auto node = w.files.extract(from);
                                           node.key() = to;
                                           w.files.insert(std::move(node));
                                         });
  }
  if (dice < 65) {
    proto::AllocateObjectIdsRequest request;
    request.set_count(1);
    return Mutate<proto::AllocateObjectIdsResponse>(
        w, "AllocateObjectIds", request, [this, &w](const proto::AllocateObjectIdsResponse& r) {
          if (!chunks_[w.copyset].insert(r.chunk_id()).second)
            RecordViolation("object id " + std::to_string(r.chunk_id()) + " was allocated twice");
        });
  }
  if (dice < 75) {
    const bool there = dice < 72;
    const std::string name = there ? w.Any() : w.New();
    proto::LookupRequest request;
    request.set_parent_inode_id(w.dir);
    request.set_name(name);
    return Read<proto::LookupResponse>(
        w, "Lookup", request, [this, &w, name, there](const proto::LookupResponse& r) {
          Expect(w, "lookup", name, StatusOf(r.header()).code(), there ? Code::kOk : Code::kNotFound);
          if (there && r.inode().inode_id() != w.files[name])
            RecordViolation("lookup " + name + " returned the wrong inode");
        });
  }
  if (dice < 78) {
    proto::ReadDirRequest request;
    request.set_dir_inode_id(w.dir);
    return Read<proto::ReadDirResponse>(w, "ReadDir", request, [this, &w](const proto::ReadDirResponse& r) {
      std::map<std::string, uint64_t> listed;
      for (const auto& d : r.dentry()) listed[d.name()] = d.inode_id();
      if (listed != w.files) {
        RecordViolation("worker " + std::to_string(w.number) + ": the directory has " +
                        std::to_string(listed.size()) + " entries, which differ from the " +
                        std::to_string(w.files.size()) + " expected ones");
      }
    });
  }
  const uint64_t key = w.random() % kRegisters;
  sim::Operation op{.key = key, .write = dice < 88, .begin = Now(), .id = ++next_operation_};
  if (op.write) {
    op.value = ++next_value_;
    proto::UpdateInodeRequest request;
    request.set_inode_id(registers_[w.copyset][key]);
    request.set_mtime_ns(static_cast<int64_t>(op.value));
    return Mutate<proto::UpdateInodeResponse>(
        w, "UpdateInode", request, [this, &w, op](const proto::UpdateInodeResponse& r) mutable {
          Expect(w, "write", "a register", StatusOf(r.header()).code(), Code::kOk);
          op.end = Now();
          histories_[w.copyset].push_back(op);
        });
  }
  proto::GetInodeRequest request;
  request.set_inode_id(registers_[w.copyset][key]);
  Read<proto::GetInodeResponse>(
      w, "GetInode", request, [this, &w, op](const proto::GetInodeResponse& r) mutable {
        Expect(w, "read", "a register", StatusOf(r.header()).code(), Code::kOk);
        const auto value = static_cast<uint64_t>(r.inode().mtime_ns());
        op.value =
            value > 1'000'000'000'000 ? 0 : value;  // A real timestamp means that it was never written.
        op.end = Now();
        histories_[w.copyset].push_back(op);
      });
}

std::string Workers::CheckHistory() const {
  for (const auto& [copyset, history] : histories_) {
    std::string violation = sim::FindViolation(history);
    if (!violation.empty()) return "copyset " + std::to_string(copyset) + ": " + violation;
  }
  return {};
}

std::string Workers::CheckObjectIds() {
  for (auto& [copyset, drawn] : chunks_) {
    proto::AllocateObjectIdsRequest request;
    request.set_count(1);
    std::optional<uint64_t> next;
    cluster_.client().Mutate(copyset, MetaMethodNumber("AllocateObjectIds"), request,
                             [&](const Result<std::string>& bytes) {
                               proto::AllocateObjectIdsResponse response;
                               CURVEFS_CHECK(bytes && response.ParseFromString(*bytes));
                               next = response.chunk_id();
                             });
    cluster_.loop().RunUntil([&] { return next.has_value(); }, std::chrono::seconds(30));
    if (!next) return "cannot allocate an object id";
    if (*next != *drawn.begin() + drawn.size()) {
      return "copyset " + std::to_string(copyset) + ": " + std::to_string(drawn.size()) +
             " object ids were allocated starting at " + std::to_string(*drawn.begin()) +
             ", but the next is " + std::to_string(*next);
    }
  }
  return {};
}

}  // namespace curvefs::cluster
