curvefs_folder(kv DIRS kv USES curvefs_base absl::btree)
curvefs_library(rocks DIRS kv/rocks USES curvefs_kv rocksdb)
# A program or shared library can leave out this engine with the property WITHOUT_ROCKSDB.
target_link_libraries(curvefs_kv INTERFACE $<$<NOT:$<BOOL:$<TARGET_PROPERTY:WITHOUT_ROCKSDB>>>:curvefs_rocks>)
# The tests check the hand-written record codecs against the classes generated from records.proto.
curvefs_folder(meta DIRS model model/ops USES curvefs_kv absl::node_hash_map PROTO meta/proto/records.proto)
add_subdirectory(proto)
curvefs_folder(copyset DIRS copyset USES curvefs_object curvefs_proto absl::flat_hash_map absl::flat_hash_set)

curvefs_label_cases(kv long JournalCrashTest.* *EveryByte OverlayTest.Random* PairMap.*Random*)
curvefs_label_cases(meta long *.Random* TransactionSim.* *SnapshotModel.* *.MatchesAPerByteModel)
curvefs_label_cases(copyset long *.CrashKeepsAPrefix* *.NoRecordSurvives* *UnderRandomOperations*)
if(CMAKE_CROSSCOMPILING_EMULATOR)
  curvefs_label_cases(kv native *.AppliedKeyIsHiddenAndReserved/memory)  # An emulated program cannot execute itself.
endif()
