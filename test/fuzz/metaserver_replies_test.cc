// Fuzzes the client with corrupted metaserver replies. File system calls may fail or return wrong results,
// but the client must not crash or hang, including at shutdown.
#include <fcntl.h>

#include "client/vfs/vfs_impl.h"
#include "store/object_store.h"
#include "test/fuzz/random_messages.h"
#include "test/integration/cluster/meta_of_three.h"
#include "test/support/memory_object_store.h"

namespace curvefs::client {
namespace {

using namespace std::chrono_literals;

constexpr int kCallsPerRun = 300;

// A proxy in front of a copyset's leader that corrupts some of its replies and lease recalls.
class CorruptingProxy {
 public:
  CorruptingProxy(metaserver::MetaServer& leader, uint64_t seed)
      : corruptor_(std::make_shared<Corruptor>(seed)),
        server_({.opened = [this](net::Session& s) { s.context = std::make_shared<Link>(s, corruptor_); },
                 .request =
                     [this, &leader](net::Session& s, const net::Request& r, net::Reply reply) {
                       const std::string_view name = metaserver::FindMetaMethod(r.type)->name;
                       leader.Handle(
                           r.type, r.bytes,
                           [corruptor = corruptor_, name, reply](const std::string& bytes) {
                             corruptor->SendReply(name, bytes, reply);
                           },
                           std::static_pointer_cast<Link>(s.context));
                     }}) {
    listener_ =
        net::Listener::Open(loop_, {.address = {"127.0.0.1", 0}},
                            {.connected = [this](net::ConnectionPtr c) { server_.Adopt(std::move(c)); }})
            .value();
    thread_ = std::thread([this] { loop_.Run(); });
  }
  ~CorruptingProxy() {
    corruptor_->End();
    loop_.Stop();
    thread_.join();
  }
  net::Address address() const { return listener_->address(); }
  void Begin() { corruptor_->begun = true; }
  int corruptions() const { return corruptor_->corruptions; }

 private:
  struct Corruptor {
    explicit Corruptor(uint64_t seed) : random(seed) {}
    void SendReply(std::string_view method, const std::string& bytes, const net::Reply& reply) {
      const auto response = test::NewMessage(method, "Response");
      CURVEFS_CHECK(response->ParseFromString(bytes));
      const MutexLock lock(mu);
      if (ended) return;
      Corrupt(response.get());
      test::HeaderOf<proto::ResponseHeader>(response.get())
          ->clear_leader();  // The client would connect to that address.
      reply(response->SerializeAsString());
    }
    void Corrupt(google::protobuf::Message* message) CURVEFS_REQUIRES(mu) {
      random.Learn(*message);
      for (; begun && random.OneIn(5); ++corruptions) random.Corrupt(message);
    }
    void End() {
      const MutexLock lock(mu);
      ended = true;
    }
    Mutex mu;
    test::RandomMessages random CURVEFS_GUARDED_BY(mu);
    bool ended CURVEFS_GUARDED_BY(mu) = false;
    std::atomic<bool> begun = false;
    std::atomic<int> corruptions = 0;
  };
  struct Link final : metaserver::ClientLink {
    Link(net::Session& s, std::shared_ptr<Corruptor> l)
        : session(s.weak_from_this()), id(s.number()), loop(s.connection().loop()), corruptor(std::move(l)) {}
    uint64_t number() const override { return id; }
    void Send(uint16_t type, std::string bytes) override {
      proto::LeaseRecall recall;
      CURVEFS_CHECK(recall.ParseFromString(bytes));
      const MutexLock lock(corruptor->mu);
      if (corruptor->ended) return;
      corruptor->Corrupt(&recall);
      loop.Post([to = session, type, payload = recall.SerializeAsString()] {
        if (const auto there = to.lock()) (void)there->Push(type, payload);
      });
    }
    const std::weak_ptr<net::Session> session;
    const uint64_t id;
    net::AsioLoop& loop;
    const std::shared_ptr<Corruptor> corruptor;
  };

  const std::shared_ptr<Corruptor> corruptor_;
  net::AsioLoop loop_;
  net::Server server_;
  std::unique_ptr<net::Listener> listener_;
  std::thread thread_;
};

// Makes random calls as the kernel would, on the inodes that earlier calls returned. Returns the number of
// calls that succeeded.
int RunWorkload(vfs::Vfs& vfs, uint64_t seed) {
  test::RandomMessages random(seed);
  std::vector<InodeId> dirs{kRootInode};
  std::vector<std::pair<InodeId, vfs::HandleId>> files;
  const auto name = [&] { return std::string(1, static_cast<char>('a' + random.Below(6))); };
  const auto dir = [&] { return random.OneOf(dirs); };
  const auto size = [&] { return 1 + random.Below(uint64_t{2} << random.Below(19)); };
  const auto open = [&](const Result<vfs::Entry>& entry) {
    if (entry && entry->inode.is_dir()) dirs.push_back(entry->inode.id);
    if (!entry || !entry->inode.is_file()) return entry.has_value();
    const auto opened = vfs.Open({}, entry->inode.id, O_RDWR);
    if (opened) files.emplace_back(entry->inode.id, opened->handle);
    return opened.has_value();
  };
  const std::vector<std::function<bool()>> namespace_calls = {
      [&] { return open(vfs.MkDir({}, dir(), name(), 0755)); },
      [&] { return open(vfs.MkNod({}, dir(), name(), S_IFREG | 0644, 0)); },
      [&] { return open(vfs.Lookup({}, dir(), name())); },
      [&] {
        const auto made = vfs.Create({}, dir(), name(), 0644, O_RDWR);
        if (made) files.emplace_back(made->entry.inode.id, made->opened.handle);
        return made.has_value();
      },
      [&] { return vfs.Unlink({}, dir(), name()).ok(); },
      [&] { return vfs.RmDir({}, dir(), name()).ok(); },
      [&] { return vfs.Rename({}, dir(), name(), dir(), name(), meta::RenameKind::kReplace).ok(); },
      [&] { return vfs.ReadDir(dir(), 0, random.OneIn(2), [](const vfs::DirEntry&) { return true; }).ok(); },
      [&] { return vfs.GetStatFs(dir()).has_value(); },
      [&] { return vfs.admin().DirectoryUsage(dir()).has_value(); },
  };
  using I = InodeId;
  using H = vfs::HandleId;
  const std::vector<std::function<bool(I, H)>> file_calls = {
      [&](I f, H h) {
        return vfs
            .Write(f, h, size(), BufferSlice::CopyOf(std::string(size(), 'x')), {.append = random.OneIn(4)})
            .has_value();
      },
      [&](I f, H h) { return vfs.Read(f, h, size() - 1, size()).has_value(); },
      [&](I f, H h) { return vfs.Fsync(f, h, false).ok(); },
      [&](I f, H) {
        return vfs.SetAttributes({}, f, {.what = vfs::SetAttr::kSize, .size = size()}).has_value();
      },
      [&](I f, H h) { return vfs.Fallocate({}, f, h, FALLOC_FL_ZERO_RANGE, size(), size()).ok(); },
      [&](I f, H) {
        return vfs.CopyFileRange({}, f, 0, random.OneOf(files).first, 0, size(), size()).has_value();
      },
      [&](I f, H) { return vfs.Seek(f, size(), random.OneIn(2)).has_value(); },
      [&](I f, H) { return vfs.admin().Compact(f, nullptr).ok(); },
      [&](I f, H) { return vfs.Link({}, f, dir(), name()).has_value(); },
      [&](I f, H) { return vfs.SetXattr({}, f, "user.a", "b", false, false, false).ok(); },
      [&](I f, H) { return vfs.ListXattr({}, f).has_value(); },
      [&](I f, H h) {
        const meta::FileLock lock{.type = random.OneIn(2) ? meta::LockType::kWrite : meta::LockType::kUnlock};
        return vfs.LockConflict(f, lock).has_value() && vfs.SetLock(f, h, lock).ok();
      },
      [&](I f, H h) {
        const bool flushed = vfs.Flush(f, h).ok();
        vfs.Release(f, h);
        std::erase(files, std::pair{f, h});
        return flushed;
      },
  };
  int good = 0;
  for (int i = 0; i < kCallsPerRun; ++i)
    good += files.empty() || random.OneIn(3)
                ? random.OneOf(namespace_calls)()
                : std::apply(random.OneOf(file_calls), auto(random.OneOf(files)));
  return good;
}

class MetaserverReplies : public metaserver::ThreeServers {
 protected:
  // The seed selects one or two partitions, and whether to use delegations.
  void RunWithSeed(uint64_t seed) {
    const uint32_t partitions = seed % 4 == 0 ? 2 : 1;
    std::vector<std::unique_ptr<CorruptingProxy>> proxies;
    ClusterMetaOptions options;
    options.client.fs = FsId(1);
    options.client.timeout = 300ms;
    options.delegations.enabled = seed % 3 != 0;
    for (uint32_t partition = 0; partition < partitions; ++partition) {
      const uint64_t copyset = 2 * seed + partition;
      ASSERT_NO_FATAL_FAILURE(MakeCopyset(copyset, partition));
      proxies.push_back(std::make_unique<CorruptingProxy>(*servers[Leader(copyset)], copyset));
      options.routes.partitions.push_back({.id = PartitionId(partition), .copyset = copyset, .grows = true});
      options.routes.copysets[copyset] = {proxies.back()->address()};
    }
    const auto meta = ClusterMeta::Open(std::move(options));
    if (!meta || !(*meta)->FetchLayout()) return;  // The leader has changed.
    const auto objects = store::MakeMemoryObjectStore();
    vfs::VfsImpl vfs(**meta, *objects, {}, {.store_close = true, .kernel_times = false}, Clock::System());
    for (const auto& proxy : proxies) proxy->Begin();
    good_ += RunWorkload(vfs, seed);
    (*meta)->RunMaintenance();
    (void)vfs.Shutdown();
    (void)(*meta)->Finish();
    (*meta)->Stop();
    for (const auto& proxy : proxies) corruptions_ += proxy->corruptions();
  }

  int good_ = 0, corruptions_ = 0;
};

TEST_F(MetaserverReplies, CorruptRepliesNeitherCrashNorHangClient) {
  ASSERT_NO_FATAL_FAILURE(StartAll());
  test::ForEachSeed(12, [&](uint64_t seed) { RunWithSeed(seed); });
  EXPECT_GT(good_, 0);
  EXPECT_GT(corruptions_, 0);
}

}  // namespace
}  // namespace curvefs::client
