// The error of a store that refuses changes because another copy of the file system owns it.
//
// Its code is kReadOnly, so applications get EROFS. A disk that was remounted read-only has the same code,
// but can recover, so callers that wait for a store must be able to distinguish the two.
#pragma once

#include <string>
#include <string_view>

#include "base/status.h"

namespace curvefs::object {

inline constexpr std::string_view kNotOwnerText = " does not own the data store ";

// `details` names the store, the cause and the remedy.
inline Status NotOwnerError(const std::string& file_system, const std::string& details) {
  return {Code::kReadOnly, file_system + std::string(kNotOwnerText) + details};
}

// Whether `status` came from NotOwnerError. Callers may have added context to its message.
inline bool IsNotOwnerError(const Status& status) {
  return status.code() == Code::kReadOnly && status.message().contains(kNotOwnerText);
}

}  // namespace curvefs::object
