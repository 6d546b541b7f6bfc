curvefs_folder(mds DIRS . election etcd ops schedule state USES curvefs_grpc_tls curvefs_proto TEST_USES curvefs_fake_etcd curvefs_test_etcd)

# The server process: everything in curvefs-mds except its command line.
curvefs_library(mds_process DIRS process USES curvefs_mds curvefs_http curvefs_grpc_port)

# Elections on a real etcd have real timeouts, so these tests do not run under the sanitizers.
curvefs_label_cases(mds real Etcd* */etcd)
set(long_cases MdsFailures.* ElectionTest.RandomFaults Schedule.TestDetects*)
if(CURVEFS_SANITIZE)
  curvefs_label_cases(mds full Schedule.Converges*)  # It would take many minutes.
else()
  list(APPEND long_cases Schedule.Converges*)
endif()
curvefs_label_cases(mds long ${long_cases})
if(CURVEFS_TESTS AND CURVEFS_INJECTED_BUGS)
  add_test(NAME mds_mutation COMMAND mds_test --gtest_filter=*Detects*)
endif()
