// A NodeTable on an empty data layer, for the tests of this directory.
#pragma once

#include <gtest/gtest.h>

#include <cstdlib>
#include <memory>
#include <optional>

#include "client/vfs/node_table.h"
#include "test/support/fake_chunk_index.h"
#include "test/support/memory_object_store.h"

namespace curvefs::vfs {

class NodeFixture : public testing::Test {
 protected:
  NodeFixture() { Restart(); }

  // Replaces the tables without any cleanup, as a crash of the process does.
  void Restart() {
    nodes_.reset();
    recovery_.emplace(memory_.get());
    nodes_.emplace(data_, &*recovery_, kRootInode, [] {});
  }

  const std::unique_ptr<store::ObjectStore> objects_ = store::MakeMemoryObjectStore();
  test::FakeChunkIndex index_{*objects_};
  data::DataCache data_{index_, *objects_, {.flush_age = std::chrono::hours(1)}};
  const std::unique_ptr<void, decltype(&std::free)> memory_{std::calloc(1, RecoveryTable::kBytes),
                                                            &std::free};
  std::optional<RecoveryTable> recovery_;
  std::optional<NodeTable> nodes_;
};

}  // namespace curvefs::vfs
