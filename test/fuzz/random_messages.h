// Generates random protobuf messages of any type, for fuzzing stateful services.
//
// Random bytes rarely parse, and random ids rarely refer to anything. A field therefore usually gets a value
// that was seen earlier in a field of the same name (see Learn), and occasionally a boundary value. The
// output is deterministic for a given seed and sequence of calls. Not thread-safe.
#pragma once

#include <google/protobuf/message.h>

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <random>
#include <string>
#include <string_view>
#include <vector>

namespace curvefs::test {

class RandomMessages {
 public:
  explicit RandomMessages(uint64_t seed) : random_(seed) {}

  // Fills an empty message with random values.
  void Fill(google::protobuf::Message* message);
  // Changes one random field at any depth: sets or clears it, or adds, removes or swaps repeated elements.
  void Corrupt(google::protobuf::Message* message);
  // Remembers the message's values, at any depth, for use in later messages.
  void Learn(const google::protobuf::Message& message);
  // Sets the candidate values for fields named `field`. They also apply to fields whose name ends in "_" +
  // `field` and that have no candidates of their own.
  void Numbers(const std::string& field, std::vector<uint64_t> values) {
    numbers_[field] = std::move(values);
  }
  void Texts(const std::string& field, std::vector<std::string> values) { texts_[field] = std::move(values); }

  uint64_t Below(uint64_t n) { return random_() % n; }
  bool OneIn(uint64_t n) { return Below(n) == 0; }
  template <typename Range>
  const auto& OneOf(const Range& all) {
    return all[Below(std::size(all))];
  }
  uint64_t EdgeNumber();                   // Returns zero or a power of two, plus -1, 0 or 1.
  std::string Damaged(std::string bytes);  // Extends or truncates `bytes`, or changes one byte.

 private:
  void FillAll(google::protobuf::Message* message);
  void FillOne(google::protobuf::Message* message, const google::protobuf::FieldDescriptor* field);
  uint64_t Number(const std::string& field);
  std::string Text(const std::string& field);
  template <typename T>
  void Remember(std::vector<T>* known, T value);

  std::mt19937_64 random_;
  uint64_t odd_ = 1;  // One in this many fields of the current message gets an unusual value.
  std::map<std::string, std::vector<uint64_t>> numbers_;
  std::map<std::string, std::vector<std::string>> texts_;
};

// Returns an empty message for the RPC `method`. `ending` is "Request" or "Response".
std::unique_ptr<google::protobuf::Message> NewMessage(std::string_view method, const char* ending);

template <typename Header>
Header* HeaderOf(google::protobuf::Message* m) {
  return static_cast<Header*>(
      m->GetReflection()->MutableMessage(m, m->GetDescriptor()->FindFieldByName("header")));
}

// Calls `run` with `seeds` consecutive seeds, starting at 1, and stops at the first test failure. The
// environment variables CURVEFS_FUZZ_SEEDS and CURVEFS_FUZZ_SEED override the count and the first seed.
void ForEachSeed(uint64_t seeds, const std::function<void(uint64_t seed)>& run);

}  // namespace curvefs::test
