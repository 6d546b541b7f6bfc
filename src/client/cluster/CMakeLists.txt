curvefs_folder(client DIRS . cache delegation mds rpc snapshot space USES curvefs_data curvefs_grpc_client curvefs_proto absl::flat_hash_map
               absl::flat_hash_set absl::inlined_vector absl::node_hash_map
               TEST_USES curvefs_metaserver curvefs_mds_process)
