curvefs_folder(data DIRS data USES curvefs_meta curvefs_object absl::flat_hash_map)
curvefs_folder(client DIRS meta meta/cache meta/delegation meta/mds meta/net
  USES curvefs_data curvefs_grpc_client curvefs_proto absl::flat_hash_map absl::flat_hash_set absl::inlined_vector
       absl::node_hash_map
  TEST_USES curvefs_metaserver curvefs_mds_process curvefs_fake_etcd)
curvefs_folder(vfs DIRS vfs USES curvefs_client)
curvefs_folder(fuse DIRS fuse USES curvefs_vfs)
curvefs_folder(fs DIRS assembly commands commands/buckets control local_state stores
  features/backup features/buckets features/cache_group features/maintenance
  features/snapshots features/trash features/volumes
  USES curvefs_vfs curvefs_copyset TEST_USES curvefs_tools)
add_subdirectory(library)

curvefs_optimize_lightly()
curvefs_folder(setup DIRS options USES curvefs_fs curvefs_config)
curvefs_folder(mount DIRS mount USES curvefs_fuse curvefs_http curvefs_setup)
set(unit_file ${CMAKE_SOURCE_DIR}/deploy/systemd/curvefs-shutdown.service)
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${unit_file})
file(READ ${unit_file} unit)
file(CONFIGURE OUTPUT shutdown_unit.inc CONTENT "R\"unit(@unit@)unit\"" @ONLY)
target_include_directories(curvefs_mount PRIVATE ${CMAKE_CURRENT_BINARY_DIR})

curvefs_label_cases(data long *DataCacheModel* *DirtyMapModel*)
curvefs_label_cases(client long *LeaseProtocol* *.MatchesPlainStoreDespiteLateFetches *.EveryBatchEndsAtPrefixOfHistory
                    MdsTlsTest.Explains* *.WritesThroughWhenRegistrationFails)
curvefs_label_cases(fs long *.ReadDuringTruncateReturnsNoZeros *.CreationSurvivesCrashAtAnyPoint *WhenAnotherClientFillsVolume
                    RollbackTest.Equals*)
