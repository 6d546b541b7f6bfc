#include "meta/model/subtree.h"

#include <gtest/gtest.h>

#include "meta/model/ops/create.h"
#include "meta/model/ops/file_data.h"
#include "meta/model/ops/names.h"
#include "meta/model/ops/rename.h"
#include "meta/model/ops/trash.h"

namespace curvefs::meta {
namespace {

constexpr Timestamp kNow{1'700'000'000'000'000'000};
constexpr Code kInside = Code::kOk, kOutside = Code::kAccessDenied;

struct Nothing final : kv::View {
  Status Get(std::string_view, std::string*) const override { return Code::kNotFound; }
  Status Scan(std::string_view, std::string_view, const Visitor&) const override { return {}; }
};

// The subtree is /home/ann.
class SubtreeTest : public testing::Test {
 protected:
  InodeId Make(InodeId parent, std::string_view name, uint32_t type = S_IFDIR) {
    return Create(txn, {.parent = parent, .name = name, .mode = type | 0700}).value().id;
  }
  bool Move(InodeId from, std::string_view name, InodeId to) {
    return Rename(txn, {.parent = from, .name = name, .new_parent = to, .new_name = name}).has_value();
  }
  Subtree Tree() { return Subtree::At(txn, "/home/ann").value(); }
  Code Where(InodeId inode) { return Tree().CheckInode(inode).code(); }

  Nothing nothing;
  FsContext fs;
  Txn txn{nothing, fs, kNow};
  const InodeId root = MakeRoot(txn, 0755, 7, 0).id, home = Make(root, "home");
  const InodeId ann = Make(home, "ann"), bob = Make(home, "bob"), dir = Make(ann, "dir");
  const InodeId hers = Make(dir, "hers", S_IFREG), his = Make(bob, "his", S_IFREG);
};

TEST_F(SubtreeTest, OnlyThePathIsVisibleOutsideTheSubtree) {
  for (const InodeId inode : {ann, dir, hers}) EXPECT_EQ(Where(inode), kInside);
  for (const InodeId inode : {root, home, bob, his}) EXPECT_EQ(Where(inode), kOutside);
  EXPECT_TRUE(Tree().IsAncestorOfTop(home));
  EXPECT_FALSE(Tree().IsAncestorOfTop(bob));
  EXPECT_EQ(Tree().CheckLookup(home, "ann").code(), kInside);
  for (const char* name : {"bob", "missing", "home"})
    EXPECT_EQ(Tree().CheckLookup(home, name).code(), kOutside);
}

TEST_F(SubtreeTest, FollowsRenamesAndHardLinks) {
  for (const InodeId in : {root, bob, dir}) ASSERT_TRUE(Link(txn, his, in, "link").has_value());
  EXPECT_EQ(Where(his), kInside);
  ASSERT_TRUE(Move(ann, "dir", bob));
  for (const InodeId inode : {dir, hers, his}) EXPECT_EQ(Where(inode), kOutside);
  ASSERT_TRUE(Move(home, "ann", root));
  EXPECT_EQ(Where(ann), kOutside);
}

TEST_F(SubtreeTest, OrphansBelongToTheirFormerSubtree) {
  ASSERT_TRUE(Unlink(txn, dir, "hers") && RemoveDirectory(txn, ann, "dir"));
  EXPECT_EQ(Where(hers), kInside);
  ASSERT_TRUE(AnchorOrphans(txn, ann).ok() && PurgeOrphan(txn, dir, 10).value());
  EXPECT_EQ(Where(hers), kInside);
  ASSERT_TRUE(Unlink(txn, bob, "his").has_value());
  EXPECT_EQ(Where(his), kOutside);
}

TEST_F(SubtreeTest, BoundsTheWorkPerRequest) {
  InodeId deep = dir;
  for (int i = 0; i < 5'000; ++i) deep = Make(deep, "d");
  const Subtree tree = Tree();
  size_t checks = 0;
  while (tree.CheckInode(deep).ok()) ++checks;
  EXPECT_GT(checks, kMaxSessionLocks);
  EXPECT_EQ(tree.CheckInode(deep).code(), Code::kTooBig);
}

}  // namespace
}  // namespace curvefs::meta
