// Metaservers that answer a mount anything: its calls may fail or tell what is not true, but each returns,
// and so does its end.
#include <fcntl.h>

#include "client/delegation/leased_meta.h"
#include "object/object_store.h"
#include "test/fuzz/random_messages.h"
#include "test/integration/cluster/meta_of_three.h"
#include "vfs/vfs.h"

namespace curvefs::client {
namespace {

using namespace std::chrono_literals;

constexpr int kCalls = 300;  // of one life

// Stands for a copyset's leader, and spoils some of its answers and news.
class Liar {
 public:
  Liar(metaserver::MetaServer& leader, uint64_t seed)
      : lies_(std::make_shared<Lies>(seed)),
        server_({.opened = [this](net::Session& s) { s.context = std::make_shared<Link>(s, lies_); },
                 .request =
                     [this, &leader](net::Session& s, const net::Request& r, net::Reply reply) {
                       const std::string_view name = metaserver::FindMetaMethod(r.type)->name;
                       leader.Handle(
                           r.type, r.bytes,
                           [lies = lies_, name, reply](const std::string& bytes) {
                             lies->Answer(name, bytes, reply);
                           },
                           std::static_pointer_cast<Link>(s.context));
                     }}) {
    listener_ =
        net::Listener::Open(loop_, {.address = {"127.0.0.1", 0}},
                            {.connected = [this](net::ConnectionPtr c) { server_.Adopt(std::move(c)); }})
            .value();
    thread_ = std::thread([this] { loop_.Run(); });
  }
  ~Liar() {
    lies_->End();
    loop_.Stop();
    thread_.join();
  }
  net::Address address() const { return listener_->address(); }
  void Begin() { lies_->begun = true; }
  int told() const { return lies_->told; }

 private:
  struct Lies {
    explicit Lies(uint64_t seed) : random(seed) {}
    void Answer(std::string_view method, const std::string& bytes, const net::Reply& reply) {
      const auto response = test::NewMessage(method, "Response");
      CURVEFS_CHECK(response->ParseFromString(bytes));
      const MutexLock lock(mu);
      if (ended) return;
      Spoil(response.get());
      test::HeaderOf<proto::ResponseHeader>(response.get())->clear_leader();  // it would call on that
      reply(response->SerializeAsString());
    }
    void Spoil(google::protobuf::Message* message) CURVEFS_REQUIRES(mu) {
      random.Learn(*message);
      for (; begun && random.OneIn(5); ++told) random.Spoil(message);
    }
    void End() {
      const MutexLock lock(mu);
      ended = true;
    }
    Mutex mu;
    test::RandomMessages random CURVEFS_GUARDED_BY(mu);
    bool ended CURVEFS_GUARDED_BY(mu) = false;
    std::atomic<bool> begun = false;
    std::atomic<int> told = 0;
  };
  struct Link final : metaserver::ClientLink {
    Link(net::Session& s, std::shared_ptr<Lies> l)
        : session(s.weak_from_this()), id(s.number()), loop(s.connection().loop()), lies(std::move(l)) {}
    uint64_t number() const override { return id; }
    void Send(uint16_t type, std::string bytes) override {
      proto::LeaseRecall news;
      CURVEFS_CHECK(news.ParseFromString(bytes));
      const MutexLock lock(lies->mu);
      if (lies->ended) return;
      lies->Spoil(&news);
      loop.Post([to = session, type, spoiled = news.SerializeAsString()] {
        if (const auto there = to.lock()) (void)there->Push(type, spoiled);
      });
    }
    const std::weak_ptr<net::Session> session;
    const uint64_t id;
    net::AsioLoop& loop;
    const std::shared_ptr<Lies> lies;
  };

  const std::shared_ptr<Lies> lies_;
  net::AsioLoop loop_;
  net::Server server_;
  std::unique_ptr<net::Listener> listener_;
  std::thread thread_;
};

// What a kernel might ask for, of whatever it was told. Returns how many calls succeeded.
int Work(vfs::Vfs& vfs, uint64_t seed) {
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
  const std::vector<std::function<bool()>> of_names = {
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
      [&] { return vfs.Rename({}, dir(), name(), dir(), name(), vfs::RenameMode::kReplace).ok(); },
      [&] { return vfs.ReadDir(dir(), 0, random.OneIn(2), [](const vfs::DirEntry&) { return true; }).ok(); },
      [&] { return vfs.GetStatFs(dir()).has_value(); },
      [&] { return vfs.DirectoryUsage(dir()).has_value(); },
  };
  using I = InodeId;
  using H = vfs::HandleId;
  const std::vector<std::function<bool(I, H)>> of_files = {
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
      [&](I f, H) { return vfs.Fallocate({}, f, kFallocZeroRange, size(), size()).ok(); },
      [&](I f, H) {
        return vfs.CopyFileRange({}, f, 0, random.OneOf(files).first, size(), size()).has_value();
      },
      [&](I f, H) { return vfs.Seek(f, size(), random.OneIn(2)).has_value(); },
      [&](I f, H) { return vfs.Compact(f, nullptr).ok(); },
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
  for (int i = 0; i < kCalls; ++i)
    good += files.empty() || random.OneIn(3) ? random.OneOf(of_names)()
                                             : std::apply(random.OneOf(of_files), auto(random.OneOf(files)));
  return good;
}

class MetaserverAnswers : public metaserver::ThreeServers {
 protected:
  // With one partition or two, with early answers, with the write lease.
  void Live(uint64_t seed) {
    const uint32_t partitions = seed % 4 == 0 ? 2 : 1;
    std::vector<std::unique_ptr<Liar>> liars;
    ClusterMetaOptions options;
    options.client.fs = FsId(1);
    options.client.timeout = 300ms;
    options.client.early = seed % 4 == 1;
    for (uint32_t partition = 0; partition < partitions; ++partition) {
      const uint64_t copyset = 2 * seed + partition;
      ASSERT_NO_FATAL_FAILURE(MakeCopyset(copyset, partition));
      liars.push_back(std::make_unique<Liar>(*servers[Leader(copyset)], copyset));
      options.routes.partitions.push_back({.id = PartitionId(partition), .copyset = copyset, .grows = true});
      options.routes.copysets[copyset] = {liars.back()->address()};
    }
    const auto meta = ClusterMeta::Open(std::move(options));
    if (!meta) return;  // the leader has changed
    const auto leased =
        seed % 4 == 2
            ? std::make_unique<LeasedMeta>(
                  **meta, WriteLease::Options{.store = [](const auto&) { return true; }, .timeout = 300ms})
            : nullptr;
    const auto objects = object::MakeMemoryObjectStore();
    vfs::Vfs vfs(leased ? static_cast<MetaClient&>(*leased) : **meta, *objects, {},
                 {.store_close = true, .kernel_times = false}, Clock::System());
    for (const auto& liar : liars) liar->Begin();
    good_ += Work(vfs, seed);
    (*meta)->Upkeep();
    (void)vfs.Shutdown();
    if (leased) leased->Finish();
    (*meta)->Finish();
    if (leased) leased->Stop();
    (*meta)->Stop();
    for (const auto& liar : liars) lies_ += liar->told();
  }

  int good_ = 0, lies_ = 0;
};

TEST_F(MetaserverAnswers, NeitherEndNorHoldAMount) {
  ASSERT_NO_FATAL_FAILURE(StartAll());
  test::ForEachSeed(12, [&](uint64_t seed) { Live(seed); });
  EXPECT_GT(good_, 0);
  EXPECT_GT(lies_, 0);
}

}  // namespace
}  // namespace curvefs::client
