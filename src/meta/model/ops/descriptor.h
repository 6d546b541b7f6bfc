// The vocabulary of operation descriptors (docs/design/metadata.md).
//
// A descriptor is a copyable struct that holds the arguments of one metadata operation and states everything
// that generic code needs to route and execute it:
//
//   struct RemoveXattrOp {
//     InodeId inode;
//     InlineString name;
//
//     using Reply = Inode;
//     OpFlags flags() const { return {}; }
//     InodeId routing_inode() const { return inode; }   // Its partition executes the operation.
//     Operands<1> operands() const { return {{{inode}}}; }
//     Result<Reply> Evaluate(Txn& txn) const;            // Takes a const Reader& if it only reads.
//   };
//
// A descriptor owns its arguments, so it can be queued. operations.h lists all descriptors.
#pragma once

#include <array>
#include <concepts>
#include <cstddef>
#include <string>
#include <string_view>

#include "common/base/ids.h"
#include "common/base/limits.h"
#include "meta/model/txn.h"

namespace curvefs::meta {

// An immutable string that holds up to kMaxName bytes without allocating, so that a descriptor can own a file
// name at no cost on the hot path. Longer strings go to the heap.
class InlineString {
 public:
  InlineString() = default;
  InlineString(std::string_view text) {  // NOLINT(google-explicit-constructor)
    if (text.size() > inline_.size()) {
      overflow_ = text;
    } else {
      inline_size_ = text.copy(inline_.data(), inline_.size());
    }
  }
  InlineString(const std::string& text) : InlineString(std::string_view(text)) {}  // NOLINT
  InlineString(const char* text) : InlineString(std::string_view(text)) {}         // NOLINT

  std::string_view view() const {
    return overflow_.empty() ? std::string_view(inline_.data(), inline_size_) : std::string_view(overflow_);
  }
  operator std::string_view() const { return view(); }  // NOLINT(google-explicit-constructor)
  size_t size() const { return view().size(); }
  bool empty() const { return view().empty(); }

 private:
  std::string overflow_;
  size_t inline_size_ = 0;
  std::array<char, kMaxName> inline_{};
};

struct OpFlags {
  // The operation concerns file data. Like a write, it needs an fsync to become durable even on a standalone
  // mount that syncs every namespace and attribute mutation.
  bool file_data = false;
  // The operation discards or overwrites data of the routing inode. It fails with kFenced if the mount has
  // lost a write lock on that file.
  bool needs_intact_locks = false;
  // If the operation fails with kWrongPartition, the client runs it as a cross-partition transaction.
  bool may_span_partitions = false;
};

// How an operation uses an inode.
enum class Role {
  kInode,
  kDirectory,  // Its entries are read or modified.
  kTrash,      // The trash of its partition is accessed.
};

// An inode that an operation names. During a mutation, the client bypasses its cache for each operand.
struct Operand {
  InodeId inode;
  Role role = Role::kInode;
  // An entry of this directory that the mutation removes or replaces, which modifies the entry's inode too.
  // Points into the descriptor.
  std::string_view affected_entry;
};
template <size_t N>
using Operands = std::array<Operand, N>;

template <typename Op>
concept Operation = std::copyable<Op> && requires(const Op& op, Txn& txn) {
  { op.flags() } -> std::same_as<OpFlags>;
  { op.routing_inode() } -> std::same_as<InodeId>;
  op.operands();
  { op.Evaluate(txn) } -> std::same_as<Result<typename Op::Reply>>;
};

// True if the operation needs a transaction, and false if it only reads.
template <typename Op>
inline constexpr bool kIsMutation = !requires(const Op& op, const Reader& reader) { op.Evaluate(reader); };

}  // namespace curvefs::meta
