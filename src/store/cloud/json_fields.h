// Reads the fields of a JSON value of any type, without exceptions.
#pragma once

#include <string>

#include "common/base/json.h"

namespace curvefs::store::cloud {

// Returns a reference into `object`, or a null value if there is no such field.
inline const nlohmann::json& JsonField(const nlohmann::json& object, const char* name) {
  static const nlohmann::json kNull;
  return object.contains(name) ? object[name] : kNull;
}

// Returns a string, or an integer in decimal. Returns an empty string for any other field.
inline std::string JsonText(const nlohmann::json& object, const std::string& name) {
  const nlohmann::json& field = JsonField(object, name.c_str());
  return field.is_string() ? field.get<std::string>() : field.is_number_integer() ? field.dump() : "";
}

}  // namespace curvefs::store::cloud
