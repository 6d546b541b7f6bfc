curvefs_folder(tools DIRS . dump fsck gc USES curvefs_fs)
