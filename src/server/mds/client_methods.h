// The MDS methods that a mount's certificate may call. All others need the certificate of a server or an
// administrator.
#pragma once

#include <algorithm>
#include <array>
#include <string_view>

namespace curvefs::mds {

inline constexpr auto kClientMethods = std::to_array<std::string_view>(
    {// These modify the state, and check the token or secret in the request.
     "MountFs", "UmountFs", "RefreshSession", "SetWritebackCaches", "AllocateS3Chunk", "JoinCacheGroup",
     "GetBackupSettings", "Enroll", "CreateFork", "DeleteFork",
     // These need no token, so their replies must contain no secrets and no file names.
     "GetFsInfo", "ListFsInfo", "ListTopology", "ListPartition", "ListMetaservers", "ListCopyset",
     "GetOperators", "GetMdsReport", "ListMountReports"});

inline bool IsClientMethod(std::string_view method) {
  return std::ranges::find(kClientMethods, method) != kClientMethods.end();
}

}  // namespace curvefs::mds
