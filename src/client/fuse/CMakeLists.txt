curvefs_folder(fuse USES curvefs_vfs)
