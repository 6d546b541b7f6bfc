#include "client/fuse/deleted_inodes.h"

#include <gtest/gtest.h>

namespace curvefs::fuse {
namespace {

TEST(DeletedInodes, OnlyTheRetryOfAPathGetsEnoent) {
  DeletedInodes deleted;
  for (const InodeId by_handle : {InodeId(2), InodeId(3)}) {
    deleted.NoteLookup(1, by_handle);
    for (int attempt = 0; attempt < 2; ++attempt) EXPECT_EQ(deleted.ChooseErrno(1, by_handle, {}), ESTALE);
  }
  EXPECT_EQ(deleted.ChooseErrno(1, InodeId(4), {}), ESTALE);
  deleted.NoteLookup(1, InodeId(5));
  EXPECT_EQ(deleted.ChooseErrno(2, InodeId(5), {}), ESTALE);
  EXPECT_EQ(deleted.ChooseErrno(1, InodeId(5), {}), ENOENT);
}

TEST(DeletedInodes, CallersWithoutAThreadIdAreNotMistakenForOne) {
  DeletedInodes deleted;
  EXPECT_EQ(deleted.ChooseErrno(0, InodeId(2), {}), ESTALE);
  deleted.NoteLookup(0, InodeId(3));
  EXPECT_EQ(deleted.ChooseErrno(0, InodeId(3), {}), ESTALE);
}

TEST(DeletedInodes, NextOpenIsRetriedAfterASuccessfulRetry) {
  DeletedInodes deleted;
  EXPECT_EQ(deleted.ChooseErrno(1, InodeId(2), {}), ESTALE);
  deleted.NoteLookup(1, InodeId(3));
  deleted.NoteOpened(1);
  deleted.NoteLookup(1, InodeId(4));
  EXPECT_EQ(deleted.ChooseErrno(1, InodeId(4), {}), ESTALE);
}

}  // namespace
}  // namespace curvefs::fuse
