// Traverses a directory tree through the metadata client, bypassing the kernel.
#pragma once

#include <functional>
#include <string>
#include <string_view>

#include "client/meta/meta_client.h"
#include "common/base/status.h"
#include "meta/model/records.h"

namespace curvefs::fs {

// Returns the directory that `path` names below `top`. Leading and repeated slashes are ignored. Symbolic
// links are not followed and give kNotDirectory, and the name ".." gives kInvalid.
Result<InodeId> ResolveDirectory(client::NamespaceClient& meta, InodeId top, std::string_view path);

// Returns the path of `dir` from the root of the mount, such as "/a/b", or nullopt if it is outside the
// mount.
std::optional<std::string> PathOf(client::NamespaceClient& meta, InodeId dir);

// Calls `visit` with the relative path and the inode of `top` and of everything below it, in pre-order. Stops
// at the first error and returns it. Holds one page of entries per directory level in memory.
Status WalkTree(client::NamespaceClient& meta, const meta::Inode& top,
                const std::function<Status(const std::string&, const meta::Inode&)>& visit);

}  // namespace curvefs::fs
