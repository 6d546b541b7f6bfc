// What a message would be once it is parsed: two bytes of the wire can be a part of some hundred in memory.
#pragma once

#include <google/protobuf/descriptor.h>

#include <string_view>

#include "base/status.h"

namespace curvefs::proto {

// kTooBig: it has more fields than the largest request of a client has. kInvalid: it is no message. Short
// ones are not looked at.
Status CheckFieldCount(const google::protobuf::Descriptor& type, std::string_view bytes);

}  // namespace curvefs::proto
