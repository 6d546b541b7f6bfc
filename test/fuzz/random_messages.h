// RandomMessages: protobuf messages of any type, for fuzzing a service that has a state.
//
// Random bytes seldom parse, and random numbers name nothing. So fields mostly get values that were seen
// before in a field of that name (Learn), and now and then one from the edge of their range. The same seed
// and the same calls give the same messages. For one thread.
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

  // Sets fields of an empty message.
  void Fill(google::protobuf::Message* message);
  // Changes one field of it, at any depth: another value, none, or one more or less of those that repeat.
  void Spoil(google::protobuf::Message* message);
  // Remembers the values in it, at any depth.
  void Learn(const google::protobuf::Message& message);
  // Values for fields of that name; also for those whose name ends so after a '_', if they have none.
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
  uint64_t EdgeNumber();  // a power of two, or next to one
  std::string Damaged(std::string bytes);

 private:
  void FillAll(google::protobuf::Message* message);
  void FillOne(google::protobuf::Message* message, const google::protobuf::FieldDescriptor* field);
  uint64_t Number(const std::string& field);
  std::string Text(const std::string& field);
  template <typename T>
  void Keep(std::vector<T>* known, T value);

  std::mt19937_64 random_;
  uint64_t odd_ = 1;  // one of so many fields of this message gets an odd value
  std::map<std::string, std::vector<uint64_t>> numbers_;
  std::map<std::string, std::vector<std::string>> texts_;
};

// An empty one of that call; `ending`: "Request" or "Response".
std::unique_ptr<google::protobuf::Message> NewMessage(std::string_view method, const char* ending);

template <typename Header>
Header* HeaderOf(google::protobuf::Message* m) {
  return static_cast<Header*>(
      m->GetReflection()->MutableMessage(m, m->GetDescriptor()->FindFieldByName("header")));
}

// Calls `life` with each of `seeds` seeds until the test has failed; the environment's CURVEFS_FUZZ_SEEDS is
// another number of them, CURVEFS_FUZZ_SEED the first.
void ForEachSeed(uint64_t seeds, const std::function<void(uint64_t seed)>& life);

}  // namespace curvefs::test
