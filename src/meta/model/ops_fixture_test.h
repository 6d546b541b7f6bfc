// A fixture that runs file system operations on an in-memory map.
#pragma once

#include <gtest/gtest.h>

#include <map>
#include <random>

#include "common/base/crc32c.h"
#include "meta/model/acl.h"
#include "meta/model/extents.h"
#include "meta/model/ops/attributes.h"
#include "meta/model/ops/create.h"
#include "meta/model/ops/file_data.h"
#include "meta/model/ops/names.h"
#include "meta/model/ops/operations.h"
#include "meta/model/ops/rename.h"

namespace curvefs::meta::ops_test {

// A minimal View to which batches can be applied.
class MapView final : public kv::View {
 public:
  Status Get(std::string_view key, std::string* value) const override {
    auto it = map.find(std::string(key));
    if (it == map.end()) return Code::kNotFound;
    *value = it->second;
    return {};
  }
  Status Scan(std::string_view begin, std::string_view end, const Visitor& visit) const override {
    for (auto it = map.lower_bound(std::string(begin)); it != map.end() && (end.empty() || it->first < end);
         ++it) {
      if (!visit(it->first, it->second)) break;
    }
    return {};
  }
  void Apply(const kv::WriteBatch& batch) {
    kv::WriteBatch::ForEachTrusted(batch.encoded(),
                                   [&](kv::RecordType type, std::string_view key, std::string_view value) {
                                     if (type == kv::RecordType::kSet) {
                                       map[std::string(key)] = value;
                                     } else {
                                       map.erase(std::string(key));
                                     }
                                   });
  }
  std::map<std::string, std::string> map;
};

class Ops : public testing::Test {
 protected:
  Ops() {
    EXPECT_TRUE(Mutate([](Txn& t) -> Status {
      MakeRoot(t, 0755, 0, 0);
      return {};
    }));
  }
  template <typename F>
  auto Mutate(F&& f) -> decltype(f(std::declval<Txn&>())) {
    Txn txn(view, fs, Timestamp{++now});
    auto r = f(txn);
    if (r) {
      freed.insert(freed.end(), txn.freed_objects().begin(), txn.freed_objects().end());
      view.Apply(txn.ToBatch().value());
    }
    return r;
  }
  Status Replace(InodeId inode, const std::vector<ChunkRecord>& before,
                 const std::vector<ChunkRecord>& after) {
    auto statuses = Mutate([&](Txn& t) { return ReplaceChunks(t, {{inode, before, after}}); });
    return statuses ? statuses->front() : statuses.error();
  }
  Reader reader() { return Reader(view, fs); }
  InodeId Make(InodeId parent, std::string_view name, uint32_t mode) {
    auto r = Mutate([&](Txn& t) {
      return Create(t,
                    {.parent = parent, .name = name, .mode = mode, .symlink = S_ISLNK(mode) ? "target" : ""});
    });
    EXPECT_TRUE(r) << name << ": " << (r ? "" : r.error().ToString());
    return r ? r->id : InodeId();
  }
  InodeId File(InodeId parent, std::string_view name) { return Make(parent, name, S_IFREG | 0644); }
  InodeId Dir(InodeId parent, std::string_view name) { return Make(parent, name, S_IFDIR | 0755); }
  Code Move(InodeId p, std::string_view n, InodeId np, std::string_view nn,
            RenameKind kind = RenameKind::kReplace) {
    auto r = Mutate([&](Txn& t) {
      return Rename(t, {.parent = p, .name = n, .new_parent = np, .new_name = nn, .kind = kind});
    });
    return r ? Code::kOk : r.error().code();
  }
  Inode Get(InodeId id) {
    auto r = reader().GetInode(id);
    EXPECT_TRUE(r);
    return r ? *r : Inode();
  }
  InodeId Find(InodeId parent, std::string_view name) {
    auto r = Lookup(reader(), parent, name);
    return r ? r->id : InodeId();
  }
  // Checks the invariants of the tree: link counts, entry counts, parents and types.
  void CheckTree() {
    std::map<InodeId, uint32_t> links, subdirs;
    std::map<InodeId, uint64_t> entries;
    for (const auto& [key, value] : view.map) {
      ParsedKey k;
      ASSERT_TRUE(ParseKey(key, &k));
      if (k.kind != KeyKind::kDentry) continue;
      auto d = *DecodeDentry(value);
      Inode child = Get(d.inode);
      EXPECT_EQ(d.type, child.mode >> 12);
      ++links[d.inode];
      ++entries[k.inode];
      if (child.is_dir()) {
        ++subdirs[k.inode];
        EXPECT_EQ(child.parent, k.inode);
      }
    }
    uint64_t inodes = 0;
    for (const auto& [key, value] : view.map) {
      ParsedKey k;
      ParseKey(key, &k);
      if (k.kind != KeyKind::kInode) continue;
      ++inodes;
      Inode i = *DecodeInode(k.inode, value);
      bool orphan = *reader().IsOrphan(i.id);
      EXPECT_EQ(orphan, i.nlink == 0);
      if (i.is_dir()) {
        if (!orphan) {
          EXPECT_EQ(i.nlink, 2 + subdirs[i.id]) << i.id.value;
        }
        EXPECT_EQ(i.length, entries[i.id]);
        if (i.id != kRootInode) {
          EXPECT_EQ(links[i.id], orphan ? 0u : 1u);
        }
      } else {
        EXPECT_EQ(i.nlink, links[i.id]);
      }
    }
    EXPECT_EQ(inodes, reader().GetPartition(PartitionId(0))->inodes + 1);  // The root is not counted.
  }

  MapView view;
  FsContext fs;
  int64_t now = 1000;
  std::vector<ObjectRef> freed;
};

}  // namespace curvefs::meta::ops_test
