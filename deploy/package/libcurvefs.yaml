name: libcurvefs
description: |-
  POSIX file system for one machine or many (library)
  This package has the C library that accesses a file system without a mount,
  with its header and the files for pkg-config and CMake.
overrides:
  deb:
    depends: [libc6 (>= 2.28)]
  rpm:
    depends: [glibc >= 2.28]
scripts:
  postinstall: scripts/ldconfig.sh
  postremove: scripts/ldconfig.sh
contents:
  - {src: usr/lib/libcurvefs.so.0, dst: /usr/lib/}
  - {src: libcurvefs.so.0, dst: /usr/lib/libcurvefs.so, type: symlink}
  - {src: usr/include/curvefs, dst: /usr/include/curvefs, type: tree}
  - {src: usr/lib/cmake/curvefs, dst: /usr/lib/cmake/curvefs, type: tree}
  - {src: usr/lib/pkgconfig/*, dst: /usr/share/pkgconfig/}
  - {dst: /usr/share/doc/libcurvefs, type: dir}
  - {src: usr/share/doc/curvefs/*LICENSE*, dst: /usr/share/doc/libcurvefs/}
