// A RocksDB Env that stores its files on a Disk. With a SimDisk, RocksDB sees the same simulated crashes and
// faults as the rest of the code under test.
//
//   SimDisk disk;
//   auto env = MakeRocksEnv(disk);
//   options.rocks.env = env.get();   // `env` must outlive the store.
#pragma once

#include <rocksdb/env.h>

#include <memory>

#include "common/base/disk.h"

namespace curvefs::test {

// `disk` must outlive the result. Threads and the clock come from rocksdb::Env::Default().
std::unique_ptr<rocksdb::Env> MakeRocksEnv(Disk& disk);

}  // namespace curvefs::test
