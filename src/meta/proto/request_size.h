// Parses untrusted requests with a bound on memory. Two bytes on the wire can expand to a submessage of
// hundreds of bytes.
#pragma once

#include <google/protobuf/message.h>

#include <string_view>

#include "common/base/status.h"

namespace curvefs::proto {

// Returns kTooBig, without parsing, if the request has more fields than any valid request. Returns kInvalid
// if it is not a valid message of that type.
Status ParseRequest(std::string_view bytes, google::protobuf::Message* request);

}  // namespace curvefs::proto
