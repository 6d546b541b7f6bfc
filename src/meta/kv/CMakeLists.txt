curvefs_folder(kv USES curvefs_base absl::btree rocksdb)
