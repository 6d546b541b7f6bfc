// Tests reading a pinned view of a file system while it is being modified.
#include <set>

#include "meta/model/keys.h"
#include "server/metaserver/handlers/handlers_fixture_test.h"

namespace curvefs::metaserver {
namespace {

class StateTest : public HandlersTest {
 protected:
  uint64_t Pin(uint32_t hold_ms = 1'000) {
    proto::PinStateRequest request;
    request.set_hold_ms(hold_ms);
    const auto pinned = Call<proto::PinStateResponse>("PinState", request);
    EXPECT_EQ(CodeOf(pinned), Code::kOk) << pinned.header().message();
    return pinned.pin();
  }
  Code Resume(uint64_t pin) {
    proto::ResumeChangesRequest request;
    request.set_pin(pin);
    return CodeOf(Call<proto::ResumeChangesResponse>("ResumeChanges", request));
  }
  proto::ReadSnapshotResponse Page(uint64_t pin, const std::string& begin = "") {
    const std::string prefix = meta::PartitionPrefix(FsId(now), PartitionId(0));
    proto::ReadSnapshotRequest request;
    request.set_pin(pin);
    request.add_range()->set_begin(begin.empty() ? prefix : begin);
    request.mutable_range(0)->set_end(kv::PrefixEnd(prefix));
    return Call<proto::ReadSnapshotResponse>("ReadSnapshot", request);
  }
  // Returns the names of all dentries in the view.
  std::set<std::string> Names(uint64_t pin, int* pages) {
    std::set<std::string> names;
    for (std::string begin; begin != meta::PartitionPrefix(FsId(now), PartitionId(1)); ++*pages) {
      const auto page = Page(pin, begin);
      EXPECT_EQ(page.part_size(), 1) << page.header().message();
      if (page.part_size() != 1) break;
      for (const auto& pair : page.part(0).pair()) {
        meta::ParsedKey key;
        EXPECT_TRUE(meta::ParseKey(pair.key(), &key));
        EXPECT_EQ(key.fs, FsId(now));
        if (key.kind == meta::KeyKind::kDentry) {
          EXPECT_TRUE(names.emplace(key.name).second);
        }
      }
      begin = page.part(0).until();
    }
    return names;
  }
};

TEST_F(StateTest, PinnedViewIgnoresLaterMutations) {
  Open({raft::ReplicaId(1)});
  std::set<std::string> names;
  for (int i = 0; i < 20; ++i) {
    const std::string name = "f" + std::to_string(i);
    const auto made = Make(1, name);
    ASSERT_EQ(CodeOf(made), Code::kOk);
    names.insert(name);
    proto::SetXattrRequest large;  // Fills more than one page.
    large.set_inode_id(made.inode().inode_id());
    large.set_name("user.x");
    large.set_value(std::string(60'000, 'x'));
    for (const char* more : {"user.x", "user.y"}) {
      large.set_name(more);
      ASSERT_EQ(CodeOf(Call<proto::SetXattrResponse>("SetXattr", large)), Code::kOk);
    }
  }
  const uint64_t pin = Pin();
  ASSERT_EQ(Resume(pin), Code::kOk);
  for (int i = 0; i < 20; i += 2) {
    proto::UnlinkRequest unlink;
    unlink.set_parent_inode_id(1);
    unlink.set_name("f" + std::to_string(i));
    ASSERT_EQ(CodeOf(Call<proto::UnlinkResponse>("Unlink", unlink)), Code::kOk);
    ASSERT_EQ(CodeOf(Make(1, "new" + std::to_string(i))), Code::kOk);
  }
  int pages = 0;
  EXPECT_EQ(Names(pin, &pages), names);
  EXPECT_GE(pages, 2);

  EXPECT_EQ(CodeOf(Page(pin, "a foreign key")), Code::kInvalid);
  EXPECT_EQ(CodeOf(Page(pin, meta::SessionKey(0))), Code::kInvalid);
  EXPECT_EQ(CodeOf(Page(pin + 1)), Code::kNotFound);
  ASSERT_TRUE(Format(2, "second").ok());
  now = 2;
  EXPECT_EQ(CodeOf(Page(pin)), Code::kNotFound) << "the pin belongs to another file system";
  now = 1;
  proto::UnpinStateRequest unpin;
  unpin.set_pin(pin);
  EXPECT_EQ(CodeOf(Call<proto::UnpinStateResponse>("UnpinState", unpin)), Code::kOk);
  EXPECT_EQ(CodeOf(Page(pin)), Code::kNotFound);
}

TEST_F(StateTest, MutationsWaitUntilResumed) {
  Open({raft::ReplicaId(1)});
  const uint64_t session =
      Call<proto::OpenSessionResponse>("OpenSession", proto::OpenSessionRequest()).session_id();
  ASSERT_NE(session, 0u);
  size_t names = 0;
  for (const uint64_t by : {uint64_t{0}, session}) {
    const uint64_t pin = Pin();
    std::optional<std::string> made;
    proto::CreateRequest request;
    request.mutable_header()->set_fs_id(now);
    request.mutable_header()->set_session_id(by);
    request.mutable_header()->set_sequence(by == 0 ? 0 : 1);
    request.set_parent_inode_id(1);
    request.set_name("by " + std::to_string(by));
    request.set_mode(S_IFREG | 0644);
    FindMetaMethod("Create")->run(target, request.SerializeAsString(),
                                  [&](std::string bytes) { made = std::move(bytes); });
    for (int i = 0; i < 100; ++i) Turn();
    EXPECT_FALSE(made.has_value());
    int pages = 0;
    EXPECT_EQ(Names(pin, &pages).size(), names) << "reads do not wait";
    EXPECT_EQ(Resume(pin), Code::kOk);
    for (int i = 0; i < 100 && !made; ++i) Turn();
    ASSERT_TRUE(made.has_value());
    proto::CreateResponse response;
    ASSERT_TRUE(response.ParseFromString(*made));
    EXPECT_EQ(CodeOf(response), Code::kOk);
    EXPECT_EQ(Names(pin, &pages).size(), names++);
  }
  // If the client never resumes, the pause times out.
  const uint64_t lost = Pin(10);
  for (int i = 0; i < 20; ++i) Turn();
  copyset->Tick();
  EXPECT_EQ(Resume(lost), Code::kStale);
  EXPECT_EQ(CodeOf(Make(1, "next")), Code::kOk);
}

}  // namespace
}  // namespace curvefs::metaserver
