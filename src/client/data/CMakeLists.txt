curvefs_folder(data USES curvefs_meta curvefs_object)
