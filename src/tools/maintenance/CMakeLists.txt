curvefs_folder(maintenance USES curvefs_admin)
