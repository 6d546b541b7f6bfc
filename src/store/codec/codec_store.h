// CodecStore adds compression and encryption at rest to another store. coded_format.h defines the format.
//
// The digest is that of the encoded object in the inner store. Outdated and foreign objects are therefore
// detected as usual, and a cache below this store needs no key. With encryption, two Puts of the same data
// have different digests, because their salts differ.
#pragma once

#include <memory>
#include <optional>

#include "store/codec/coded_format.h"
#include "store/object_store.h"

namespace curvefs::store {

struct CodecOptions {
  Compression compression = Compression::kNone;
  // Encrypt new objects, and reject unencrypted ones.
  bool encrypted = false;
  // Without the key, an encrypted store can list, stat and delete objects, but not read or write them.
  std::optional<DataKey> key;
};

// The returned store accepts objects of up to kBlockSize bytes. Encoding adds at most kMaxCodecOverhead.
std::unique_ptr<ObjectStore> MakeCodecStore(std::unique_ptr<ObjectStore> inner, CodecOptions options);

}  // namespace curvefs::store
