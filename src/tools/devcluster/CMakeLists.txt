curvefs_folder(devcluster USES curvefs_admin)
