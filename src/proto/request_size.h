// What a message would be once it is parsed: two bytes of the wire can be a part of some hundred in memory.
#pragma once

#include <google/protobuf/message.h>

#include <string_view>

#include "base/status.h"

namespace curvefs::proto {

// kTooBig: it has more fields than the largest request of a client has, and is not parsed. kInvalid: it is no
// message of that kind.
Status ParseRequest(std::string_view bytes, google::protobuf::Message* request);

}  // namespace curvefs::proto
