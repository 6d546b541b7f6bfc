curvefs_folder(vfs USES curvefs_client)
