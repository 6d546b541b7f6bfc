#include "test/fuzz/random_messages.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <cstdlib>

namespace curvefs::test {
namespace {

using google::protobuf::Message;
using Field = google::protobuf::FieldDescriptor;

constexpr size_t kMostKnown =
    24;  // Values remembered per field name. With few, requests often refer to the same objects.

template <typename T>
const std::vector<T>* Known(const std::map<std::string, std::vector<T>>& all, std::string field) {
  for (;;) {
    if (const auto it = all.find(field); it != all.end()) return &it->second;
    if (!field.contains('_')) return nullptr;
    field.erase(0, field.find('_') + 1);
  }
}

}  // namespace

uint64_t RandomMessages::EdgeNumber() {
  constexpr int kBits[] = {0, 12, 16, 22, 24, 26, 31, 32, 40, 58, 62, 63};
  const uint64_t power = OneIn(6) ? 0 : uint64_t{1} << OneOf(kBits);
  return power + Below(3) - 1;
}

std::string RandomMessages::Damaged(std::string bytes) {
  if (bytes.empty() || OneIn(4)) return bytes + std::string(size_t{1} << Below(14), 'x');
  if (OneIn(3)) return bytes.substr(0, Below(bytes.size()));
  char& byte = bytes[Below(bytes.size())];
  byte = static_cast<char>(OneIn(2) ? Below(8)
                                    : Below(128));  // ASCII only, so that ASCII text remains valid UTF-8.
  return bytes;
}

uint64_t RandomMessages::Number(const std::string& field) {
  if (OneIn(odd_)) return EdgeNumber();
  const auto* known = Known(numbers_, field);
  return known != nullptr ? OneOf(*known) : Below(4);
}

std::string RandomMessages::Text(const std::string& field) {
  const auto* known = Known(texts_, field);
  const std::string text = known != nullptr ? OneOf(*known) : std::string(Below(3), 'a');
  return OneIn(odd_) ? Damaged(text) : text;
}

void RandomMessages::Fill(Message* message) {
  odd_ = uint64_t{3} << Below(7);
  FillAll(message);
}

void RandomMessages::FillAll(Message* message) {
  for (int i = 0; i < message->GetDescriptor()->field_count(); ++i) {
    const Field* field = message->GetDescriptor()->field(i);
    uint64_t times = field->containing_oneof() != nullptr ? OneIn(3) : !OneIn(odd_);
    if (field->is_repeated()) times = OneIn(2) ? Below(2) : Below(5);
    if (field->message_type() == message->GetDescriptor()) times = OneIn(2);  // This ends the recursion.
    for (; times > 0; --times) FillOne(message, field);
  }
}

void RandomMessages::FillOne(Message* m, const Field* f) {
  using R = google::protobuf::Reflection;
  const R* r = m->GetReflection();
  auto put = [&](auto set, auto add, auto value) { (r->*(f->is_repeated() ? add : set))(m, f, value); };
  switch (f->cpp_type()) {
    case Field::CPPTYPE_MESSAGE:
      return FillAll(f->is_repeated() ? r->AddMessage(m, f) : r->MutableMessage(m, f));
    case Field::CPPTYPE_STRING:
      return put(&R::SetString, &R::AddString, Text(f->name()));
    case Field::CPPTYPE_BOOL:
      return put(&R::SetBool, &R::AddBool, OneIn(4));
    case Field::CPPTYPE_ENUM:
      return put(&R::SetEnumValue, &R::AddEnumValue, static_cast<int>(Number(f->name())));
    case Field::CPPTYPE_UINT32:
      return put(&R::SetUInt32, &R::AddUInt32, static_cast<uint32_t>(Number(f->name())));
    case Field::CPPTYPE_INT64:
      return put(&R::SetInt64, &R::AddInt64, static_cast<int64_t>(Number(f->name())));
    case Field::CPPTYPE_UINT64:
      return put(&R::SetUInt64, &R::AddUInt64, Number(f->name()));
    default:
      ADD_FAILURE() << "RandomMessages does not support the type of " << f->full_name();
  }
}

void RandomMessages::Corrupt(Message* m) {
  const auto* type = m->GetDescriptor();
  if (type->field_count() == 0) return;
  const Field* f = type->field(static_cast<int>(Below(static_cast<uint64_t>(type->field_count()))));
  const auto* r = m->GetReflection();
  const int size = f->is_repeated() ? r->FieldSize(*m, f) : 0;
  const auto any = [&] { return static_cast<int>(Below(static_cast<uint64_t>(size))); };
  odd_ = 2;
  if (f->message_type() != nullptr && (size > 0 || !f->is_repeated()) && !OneIn(3))
    return Corrupt(size > 0 ? r->MutableRepeatedMessage(m, f, any()) : r->MutableMessage(m, f));
  if (size > 1 && OneIn(3)) return r->SwapElements(m, f, any(), any());
  if (size > 0 && OneIn(2)) return r->RemoveLast(m, f);
  OneIn(4) ? r->ClearField(m, f) : FillOne(m, f);
}

// Never evicts from the first half, which holds the values that the test supplied and the oldest objects.
template <typename T>
void RandomMessages::Remember(std::vector<T>* known, T value) {
  if (std::ranges::find(*known, value) != known->end()) return;
  if (known->size() < kMostKnown) return known->push_back(std::move(value));
  (*known)[kMostKnown / 2 + Below(kMostKnown / 2)] = std::move(value);
}

void RandomMessages::Learn(const Message& m) {
  const auto* r = m.GetReflection();
  std::vector<const Field*> fields;
  r->ListFields(m, &fields);
  for (const Field* f : fields) {
    if (f->is_repeated()) {
      for (int i = 0; f->message_type() != nullptr && i < r->FieldSize(m, f); ++i)
        Learn(r->GetRepeatedMessage(m, f, i));
    } else if (f->message_type() != nullptr) {
      Learn(r->GetMessage(m, f));
    } else if (f->cpp_type() == Field::CPPTYPE_STRING) {
      Remember(&texts_[f->name()], r->GetString(m, f));
    } else if (f->cpp_type() == Field::CPPTYPE_UINT64) {
      Remember(&numbers_[f->name()], r->GetUInt64(m, f));
    } else if (f->cpp_type() == Field::CPPTYPE_UINT32) {
      Remember(&numbers_[f->name()], uint64_t{r->GetUInt32(m, f)});
    }
  }
}

std::unique_ptr<Message> NewMessage(std::string_view method, const char* ending) {
  const auto* pool = google::protobuf::DescriptorPool::generated_pool();
  const auto* type = pool->FindMessageTypeByName("curvefs.proto." + std::string(method) + ending);
  if (type == nullptr) {  // The method shares the messages of another one.
    const auto* rpc = pool->FindMethodByName("curvefs.proto.MetaServerService." + std::string(method));
    type = std::string_view(ending) == "Request" ? rpc->input_type() : rpc->output_type();
  }
  return std::unique_ptr<Message>(
      google::protobuf::MessageFactory::generated_factory()->GetPrototype(type)->New());
}

void ForEachSeed(uint64_t seeds, const std::function<void(uint64_t)>& run) {
  auto number = [](const char* name, uint64_t otherwise) -> uint64_t {
    const char* text = std::getenv(name);
    return text != nullptr ? std::strtoull(text, nullptr, 10) : otherwise;
  };
  const uint64_t first = number("CURVEFS_FUZZ_SEED", 1), end = first + number("CURVEFS_FUZZ_SEEDS", seeds);
  for (uint64_t seed = first; seed < end && !testing::Test::HasFailure(); ++seed) {
    // Print the seed first, so that it is known after a crash or a hang.
    std::fprintf(stderr, "CURVEFS_FUZZ_SEED=%llu\n", static_cast<unsigned long long>(seed));
    run(seed);
  }
}

}  // namespace curvefs::test
