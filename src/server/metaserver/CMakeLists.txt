# Copysets and their request handlers. This library depends on no transport and no concrete Raft engine.
set(directories delegation lease quotas replica session)
curvefs_library(metaserver DIRS ${directories} handlers
                USES curvefs_copyset curvefs_raft absl::flat_hash_map absl::flat_hash_set absl::inlined_vector)
curvefs_test(metaserver DIRS ${directories} USES curvefs_metaserver)
curvefs_label_cases(metaserver long *IsHardAndFullyUsable LockTableTest.Limits*)

if(NOT CURVEFS_RAFT)
  return()
endif()
# The handler tests run a real Raft group, so they need the engine.
curvefs_test(metaserver_calls DIRS handlers USES curvefs_metaserver curvefs_raft_etcd)

# The metaserver process, without its command line and the Raft engine.
curvefs_folder(metaserver_process DIRS process USES curvefs_metaserver curvefs_http curvefs_grpc_port
               TEST_USES curvefs_raft_etcd CurveFS::httplib)

curvefs_label_cases(metaserver_process long Rollback.* *.HundredsOfCopysets* *AfterFullDisk)
