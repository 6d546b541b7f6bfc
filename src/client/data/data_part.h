// DataPart is the base of the parts of a DataCache. It refers to the state that they share, which the cache
// owns.
#pragma once

#include "client/data/chunk_index.h"
#include "client/data/data_counters.h"
#include "client/data/data_options.h"
#include "client/data/file_table.h"
#include "client/data/object_io.h"

namespace curvefs::data {

struct DataPart {
  const DataOptions& options_;
  ChunkIndex& index_;
  FileTable& files_;
  ObjectIo& io_;
  DataCounters& counters_;
  Clock& clock_;
};

}  // namespace curvefs::data
