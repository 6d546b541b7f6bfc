// Tests the namespace and attribute operations, and their descriptors.
#include "meta/model/ops_fixture_test.h"

namespace curvefs::meta::ops_test {
namespace {

TEST_F(Ops, CreateUpdatesTheParentsCountsAndTimes) {
  InodeId d = Dir(kRootInode, "d");
  Inode before = Get(d);
  InodeId f = File(d, "f");
  Inode after = Get(d);
  EXPECT_EQ(after.length, 1u);
  EXPECT_GT(after.mtime, before.mtime);
  EXPECT_EQ(after.mtime, Get(f).ctime);
  EXPECT_EQ(Get(kRootInode).nlink, 3u);
  CheckTree();
}

TEST_F(Ops, CreateRejectsInvalidNames) {
  auto code = [&](std::string_view name) {
    return Mutate([&](Txn& t) { return Create(t, {.parent = kRootInode, .name = name, .mode = S_IFREG}); })
        .error()
        .code();
  };
  EXPECT_EQ(code(std::string(256, 'x')), Code::kNameTooLong);
  for (std::string_view bad : {std::string_view(""), std::string_view("."), std::string_view(".."),
                               std::string_view("a/b"), std::string_view("a\0b", 3)}) {
    EXPECT_EQ(code(bad), Code::kInvalid);
  }
  File(kRootInode, std::string(255, 'x'));
  File(kRootInode, "\x01\xff\xfe");
  EXPECT_EQ(code("\x01\xff\xfe"), Code::kExists);
}

TEST_F(Ops, SetgidDirectoryPassesOnItsGroup) {
  auto d = Mutate([&](Txn& t) {
    return Create(t, {.parent = kRootInode, .name = "d", .mode = S_IFDIR | 02775, .gid = 50});
  });
  auto f = Mutate([&](Txn& t) {
    return Create(t,
                  {.parent = d->id, .name = "f", .mode = S_IFREG | 0666, .uid = 1, .gid = 1, .umask = 022});
  });
  EXPECT_EQ(f->gid, 50u);
  EXPECT_EQ(f->mode & 07777, 0644u);
  auto sub = Mutate([&](Txn& t) {
    return Create(t,
                  {.parent = d->id, .name = "s", .mode = S_IFDIR | 0777, .uid = 1, .gid = 1, .umask = 022});
  });
  EXPECT_EQ(sub->mode & 07777, 02755u);
}

TEST_F(Ops, UnlinkedFileIsAnOrphanUntilPurged) {
  InodeId f = File(kRootInode, "f");
  ASSERT_TRUE(Mutate([&](Txn& t) { return Link(t, f, kRootInode, "g"); }));
  EXPECT_EQ(Mutate([&](Txn& t) { return Unlink(t, kRootInode, "f"); })->nlink, 1u);
  EXPECT_EQ(Mutate([&](Txn& t) { return Unlink(t, kRootInode, "g"); })->nlink, 0u);
  CheckTree();
  EXPECT_EQ(Mutate([&](Txn& t) { return PurgeOrphan(t, kRootInode, 10); }).value(),
            true);  // Not an orphan, so nothing happens.
  EXPECT_EQ(Mutate([&](Txn& t) { return PurgeOrphan(t, f, 10); }).value(), true);
  EXPECT_FALSE(reader().GetInode(f));
  CheckTree();
  EXPECT_NE(File(kRootInode, "again"), f);
}

TEST_F(Ops, UnnamedFileCanBeLinked) {
  auto t = Mutate([&](Txn& x) { return CreateUnnamed(x, {.parent = kRootInode, .mode = S_IFREG | 0600}); });
  CheckTree();
  EXPECT_EQ(Mutate([&](Txn& x) { return Link(x, t->id, kRootInode, "named"); })->nlink, 1u);
  CheckTree();
}

TEST_F(Ops, RmdirRejectsNonEmptyDirectoriesAndFiles) {
  InodeId d = Dir(kRootInode, "d");
  InodeId s = Dir(d, "s");
  File(d, "f");
  auto rmdir = [&](InodeId p, std::string_view n) {
    auto r = Mutate([&](Txn& t) { return RemoveDirectory(t, p, n); });
    return r ? Code::kOk : r.error().code();
  };
  EXPECT_EQ(rmdir(kRootInode, "d"), Code::kNotEmpty);
  EXPECT_EQ(rmdir(d, "f"), Code::kNotDirectory);
  EXPECT_EQ(rmdir(d, "s"), Code::kOk);
  EXPECT_EQ(
      Mutate([&](Txn& t) { return Create(t, {.parent = s, .name = "x", .mode = S_IFREG}); }).error().code(),
      Code::kNotFound);
  CheckTree();
}

TEST_F(Ops, RenameMatrix) {
  InodeId d = Dir(kRootInode, "d"), e = Dir(kRootInode, "e"), sub = Dir(d, "sub");
  InodeId f = File(kRootInode, "f");
  File(e, "x");
  EXPECT_EQ(Move(kRootInode, "f", kRootInode, "d"), Code::kIsDirectory);
  EXPECT_EQ(Move(kRootInode, "d", kRootInode, "f"), Code::kNotDirectory);
  EXPECT_EQ(Move(kRootInode, "d", kRootInode, "e"), Code::kNotEmpty);
  EXPECT_EQ(Move(kRootInode, "d", sub, "loop"), Code::kInvalid);
  EXPECT_EQ(Move(kRootInode, "none", kRootInode, "f"), Code::kNotFound);
  EXPECT_EQ(Move(kRootInode, "f", e, "x", RenameKind::kNoReplace), Code::kExists);
  EXPECT_EQ(Move(kRootInode, "f", e, "y", RenameKind::kExchange), Code::kNotFound);
  CheckTree();
  EXPECT_EQ(Move(kRootInode, "f", e, "x"), Code::kOk);
  EXPECT_EQ(Find(e, "x"), f);
  EXPECT_EQ(Move(d, "sub", e, "sub"), Code::kOk);
  EXPECT_EQ(Get(sub).parent, e);
  CheckTree();
  EXPECT_EQ(Move(e, "sub", kRootInode, "d"), Code::kOk);  // Replaces an empty directory.
  EXPECT_EQ(Find(kRootInode, "d"), sub);
  CheckTree();
  EXPECT_EQ(Move(kRootInode, "d", e, "x", RenameKind::kExchange), Code::kOk);
  EXPECT_EQ(Find(e, "x"), sub);
  EXPECT_EQ(Find(kRootInode, "d"), f);
  EXPECT_EQ(Get(sub).parent, e);
  CheckTree();
  EXPECT_EQ(Move(kRootInode, "e", e, "x", RenameKind::kExchange), Code::kInvalid);
  EXPECT_EQ(Move(e, "x", kRootInode, "e", RenameKind::kExchange), Code::kInvalid);
  EXPECT_EQ(Move(kRootInode, "d", kRootInode, "w", RenameKind::kWhiteout), Code::kOk);
  EXPECT_EQ(Find(kRootInode, "w"), f);
  EXPECT_TRUE(S_ISCHR(Get(Find(kRootInode, "d")).mode));
  CheckTree();
}

TEST_F(Ops, RenameOfTwoNamesOfOneFileDoesNothing) {
  InodeId f = File(kRootInode, "f");
  ASSERT_TRUE(Mutate([&](Txn& t) { return Link(t, f, kRootInode, "g"); }));
  EXPECT_EQ(Move(kRootInode, "f", kRootInode, "g"), Code::kOk);
  EXPECT_EQ(Find(kRootInode, "f"), f);
  EXPECT_EQ(Find(kRootInode, "g"), f);
  CheckTree();
}

TEST_F(Ops, RandomOperationsPreserveTreeInvariants) {
  for (uint64_t seed = 0; seed < 30; ++seed) {
    std::mt19937_64 rng(seed);
    std::vector<InodeId> dirs{kRootInode};
    auto dir = [&] { return dirs[rng() % dirs.size()]; };
    auto name = [&] { return std::string(1, static_cast<char>('a' + rng() % 4)); };
    for (int i = 0; i < 300; ++i) {
      switch (rng() % 6) {
        case 0: {
          auto r = Mutate(
              [&](Txn& t) { return Create(t, {.parent = dir(), .name = name(), .mode = S_IFDIR | 0755}); });
          if (r) dirs.push_back(r->id);
          break;
        }
        case 1:
          (void)Mutate([&](Txn& t) { return Create(t, {.parent = dir(), .name = name(), .mode = S_IFREG}); });
          break;
        case 2:
          (void)Mutate([&](Txn& t) { return Unlink(t, dir(), name()); });
          break;
        case 3:
          (void)Mutate([&](Txn& t) { return RemoveDirectory(t, dir(), name()); });
          break;
        default:
          (void)Move(dir(), name(), dir(), name(), static_cast<RenameKind>(rng() % 4));
          break;
      }
    }
    CheckTree();
    if (HasFailure()) FAIL() << "seed " << seed;
  }
}

TEST_F(Ops, CookiesStayValidWhileTheDirectoryChanges) {
  InodeId d = Dir(kRootInode, "d");
  for (int i = 0; i < 500; ++i) File(d, "f" + std::to_string(i));
  std::map<std::string, uint64_t> cookies;
  ASSERT_TRUE(ListDirectory(reader(), d, 0, [&](const ListedEntry& e) {
                return cookies.emplace(e.name, e.cookie).second;
              }).ok());
  ASSERT_EQ(cookies.size(), 500u);
  // While other entries are added and removed, each original entry must be listed exactly once.
  std::vector<std::string> seen;
  uint64_t cookie = 0;
  for (int round = 0;; ++round) {
    int page = 0;
    ASSERT_TRUE(ListDirectory(reader(), d, cookie, [&](const ListedEntry& e) {
                  if (page++ == 7) return false;
                  seen.emplace_back(e.name);
                  cookie = e.cookie;
                  return true;
                }).ok());
    if (page <= 7) break;
    ASSERT_TRUE(Mutate([&](Txn& t) { return Unlink(t, d, seen.back()); }));
    File(d, "new" + std::to_string(round));
  }
  std::map<std::string, int> times;
  for (const auto& s : seen) ++times[s];
  for (int i = 0; i < 500; ++i) EXPECT_EQ(times["f" + std::to_string(i)], 1) << i;
}

// ---- Descriptors

TEST(InlineString, HoldsShortAndLongStrings) {
  for (const size_t size : {size_t{0}, size_t{1}, size_t{kMaxName}, size_t{kMaxName} + 1}) {
    const InlineString original(std::string(size, 'x'));
    const InlineString copy = original;
    EXPECT_EQ(copy.view(), std::string(size, 'x'));
    EXPECT_NE(copy.view().data(), original.view().data());
  }
}

TEST_F(Ops, QueuedOperationsOwnTheirArguments) {
  static_assert(kIsMutation<CreateOp> && !kIsMutation<LookupOp>);
  std::vector<AnyOp> queue;
  std::string name = "a name that is too long for the small string optimization";
  queue.emplace_back(CreateOp{.parent = kRootInode, .name = name, .mode = S_IFREG | 0644});
  queue.emplace_back(RenameOp{.parent = kRootInode, .name = name, .new_parent = kRootInode, .new_name = "b"});
  name.assign(name.size(), '/');
  for (const AnyOp& any : queue) {
    const auto run = [&](const auto& op) {
      return Mutate([&](Txn& txn) { return op.Evaluate(txn); }).has_value();
    };
    EXPECT_TRUE(std::visit(run, any));
  }
  EXPECT_TRUE(Find(kRootInode, "b"));
  CheckTree();
}

// ---- Attributes

TEST_F(Ops, ChownClearsSetIdBits) {
  auto f =
      Mutate([&](Txn& t) { return Create(t, {.parent = kRootInode, .name = "f", .mode = S_IFREG | 06755}); });
  EXPECT_EQ(Mutate([&](Txn& t) { return SetAttributes(t, {.inode = f->id, .uid = 5}); })->mode & 07777,
            0755u);
  auto g =
      Mutate([&](Txn& t) { return Create(t, {.parent = kRootInode, .name = "g", .mode = S_IFREG | 02644}); });
  EXPECT_EQ(Mutate([&](Txn& t) { return SetAttributes(t, {.inode = g->id, .uid = 5}); })->mode & 07777,
            02644u);
  EXPECT_EQ(Mutate([&](Txn& t) {
              return SetAttributes(t, {.inode = g->id, .uid = 5, .caller_in_group = false});
            })->mode &
                07777,
            0644u);
  auto d =
      Mutate([&](Txn& t) { return Create(t, {.parent = kRootInode, .name = "d", .mode = S_IFDIR | 06755}); });
  EXPECT_EQ(Mutate([&](Txn& t) { return SetAttributes(t, {.inode = d->id, .uid = 5}); })->mode & 07777,
            06755u);
}

TEST_F(Ops, XattrsCanBeSetListedAndRemoved) {
  InodeId f = File(kRootInode, "f");
  auto set = [&](std::string_view n, std::string_view v, bool create = false, bool replace = false) {
    auto r = Mutate([&](Txn& t) {
      return SetXattr(t, {.inode = f, .name = n, .value = v, .create = create, .replace = replace});
    });
    return r ? Code::kOk : r.error().code();
  };
  EXPECT_EQ(GetXattr(reader(), f, "user.a").error().code(), Code::kNoAttribute);
  EXPECT_EQ(set("user.a", "1", false, true), Code::kNoAttribute);
  EXPECT_EQ(set("user.a", "1"), Code::kOk);
  EXPECT_EQ(set("user.a", "2", true), Code::kExists);
  EXPECT_EQ(set("user.b", std::string(kMaxXattrValue, 'v')), Code::kOk);
  EXPECT_EQ(set("user.c", std::string(kMaxXattrValue + 1, 'v')), Code::kTooBig);
  EXPECT_EQ(*ListXattrs(reader(), f), std::string("user.a\0user.b\0", 14));
  EXPECT_TRUE(Mutate([&](Txn& t) { return RemoveXattr(t, f, "user.a"); }));
  EXPECT_EQ(Mutate([&](Txn& t) { return RemoveXattr(t, f, "user.a"); }).error().code(), Code::kNoAttribute);
  ASSERT_TRUE(Mutate([&](Txn& t) { return Unlink(t, kRootInode, "f"); }));
  ASSERT_TRUE(Mutate([&](Txn& t) { return PurgeOrphan(t, f, 10); }));
  for (const auto& [key, value] : view.map) EXPECT_NE(key[7], 'X');
}

Acl SomeAcl() {
  return {{1, 7, ~0u}, {2, 6, 1000}, {4, 5, ~0u}, {16, 7, ~0u}, {32, 4, ~0u}};
}

TEST_F(Ops, AclAndModeStayConsistent) {
  InodeId f = File(kRootInode, "f");
  auto set = Mutate(
      [&](Txn& t) { return SetXattr(t, {.inode = f, .name = kAclAccess, .value = FormatAcl(SomeAcl())}); });
  EXPECT_EQ(set->mode & 0777, 0774u);
  ASSERT_TRUE(Mutate([&](Txn& t) { return SetAttributes(t, {.inode = f, .mode = 0640}); }));
  Acl now = *ParseAcl(*GetXattr(reader(), f, kAclAccess));
  EXPECT_EQ(ModeOf(now), 0640u);
  EXPECT_EQ(now[2].perm, 5);  // The mode changes the mask, not the group entry.

  // An ACL that the mode can express is not stored.
  Acl minimal{{1, 6, ~0u}, {4, 4, ~0u}, {32, 0, ~0u}};
  EXPECT_EQ(Mutate([&](Txn& t) {
              return SetXattr(t, {.inode = f, .name = kAclAccess, .value = FormatAcl(minimal)});
            })->mode &
                0777,
            0640u);
  EXPECT_FALSE(GetXattr(reader(), f, kAclAccess));
}

TEST_F(Ops, DefaultAclOverridesTheUmask) {
  InodeId d = Dir(kRootInode, "d");
  ASSERT_TRUE(Mutate(
      [&](Txn& t) { return SetXattr(t, {.inode = d, .name = kAclDefault, .value = FormatAcl(SomeAcl())}); }));
  auto f = Mutate(
      [&](Txn& t) { return Create(t, {.parent = d, .name = "f", .mode = S_IFREG | 0666, .umask = 077}); });
  EXPECT_EQ(f->mode & 0777, 0664u);
  EXPECT_EQ(ParseAcl(*GetXattr(reader(), f->id, kAclAccess))->size(), 5u);
  auto s = Mutate(
      [&](Txn& t) { return Create(t, {.parent = d, .name = "s", .mode = S_IFDIR | 0777, .umask = 077}); });
  EXPECT_EQ(*GetXattr(reader(), s->id, kAclDefault), FormatAcl(SomeAcl()));
}

TEST(Acl, RejectsMalformedValues) {
  EXPECT_TRUE(ParseAcl(FormatAcl(SomeAcl())));
  for (auto corrupt : {+[](Acl* a) { a->pop_back(); }, +[](Acl* a) { a->erase(a->begin() + 3); },
                       +[](Acl* a) { std::swap((*a)[0], (*a)[1]); }, +[](Acl* a) { (*a)[1].perm = 8; },
                       +[](Acl* a) { (*a)[1].tag = 3; }, +[](Acl* a) { a->push_back(a->back()); }}) {
    Acl a = SomeAcl();
    corrupt(&a);
    EXPECT_FALSE(ParseAcl(FormatAcl(a)));
  }
  EXPECT_FALSE(ParseAcl("\x02\0\0"));
}

}  // namespace
}  // namespace curvefs::meta::ops_test
