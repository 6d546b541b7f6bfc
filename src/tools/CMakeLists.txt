curvefs_folder(tools DIRS . bench dump fsck gc USES curvefs_fs)
