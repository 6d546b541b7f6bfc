# The tests check the hand-written record codecs against the classes generated from records.proto.
curvefs_folder(meta DIRS . ops USES curvefs_kv PROTO records.proto)
