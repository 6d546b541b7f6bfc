# The program `fuzzer` contains all fuzzers (fuzzer.h). Each has a file NAME_fuzz.cc, a directory corpus/NAME and a test
# fuzz_NAME. With CURVEFS_FUZZ the test runs libFuzzer, and otherwise it replays the corpus.
set(names backup control fuse http journal object s3 text volume wire)
add_executable(fuzzer fuzzer.cc)
target_link_libraries(fuzzer PRIVATE curvefs_cli curvefs_raft curvefs_test_support)
target_compile_definitions(fuzzer PRIVATE CURVEFS_FUZZ=$<BOOL:${CURVEFS_FUZZ}> CURVEFS_RAFT=$<BOOL:${CURVEFS_RAFT}>)
target_link_options(fuzzer PRIVATE $<$<BOOL:${CURVEFS_FUZZ}>:-fsanitize=fuzzer>)
add_custom_target(fuzzers)
add_dependencies(fuzzers fuzzer)
if(CURVEFS_RAFT)
  list(APPEND names rpc)
  target_sources(fuzzer PRIVATE random_messages.cc)
  target_link_libraries(fuzzer PRIVATE curvefs_fake_etcd curvefs_mds_process curvefs_metaserver_process curvefs_raft_etcd
                        GTest::gtest)
endif()

foreach(name ${names})
  target_sources(fuzzer PRIVATE ${name}_fuzz.cc)
  set(corpus ${CMAKE_CURRENT_SOURCE_DIR}/corpus/${name})
  if(CURVEFS_FUZZ)
    file(MAKE_DIRECTORY ${CMAKE_CURRENT_BINARY_DIR}/found/${name})
    add_test(NAME fuzz_${name} COMMAND sh -c [[exec "$@" "-max_total_time=${FUZZ_SECONDS:-15}"]] sh $<TARGET_FILE:fuzzer>
             --name=${name} -max_len=20000 -timeout=60 -artifact_prefix=${name}- found/${name} ${corpus})
  else()
    add_test(NAME fuzz_${name} COMMAND fuzzer --name=${name} ${corpus})
    set_tests_properties(fuzz_${name} PROPERTIES LABELS long)
  endif()
endforeach()

# The services are stateful and take structured requests, which these tests generate from a seed (random_messages.h).
if(CURVEFS_RAFT)
  add_executable(requests_test random_messages.cc mds_requests_test.cc metaserver_requests_test.cc admin_requests_test.cc
                 metaserver_replies_test.cc)
  target_link_libraries(requests_test PRIVATE curvefs_vfs curvefs_fake_etcd curvefs_metaserver_process curvefs_raft_etcd curvefs_test_support
                        GTest::gtest_main)
  add_dependencies(fuzzers requests_test)
  add_test(NAME fuzz_requests COMMAND requests_test)
  set_tests_properties(fuzz_requests PROPERTIES LABELS long TIMEOUT ${CURVEFS_TEST_TIMEOUT})
endif()
