name: curvefs-server
description: |-
  POSIX file system for one machine or many (servers)
  This package has the MDS and the metaserver, with their systemd units.
overrides:
  deb:
    depends: ["curvefs (= ${VERSION}-${REVISION})", etcd-server, passwd, procps]
  rpm:
    depends: ["curvefs = ${VERSION}-${REVISION}", shadow-utils]
    # Not every distribution has this package.
    recommends: [etcd]
scripts:
  postinstall: scripts/server_postinstall.sh
  preremove: scripts/server_preremove.sh
contents:
  - {src: usr/bin/curvefs-*, dst: /usr/bin/}
  - {src: usr/lib/systemd/system/curvefs-server.service, dst: /usr/lib/systemd/system/}
  - {src: usr/lib/systemd/system/curvefs-etcd.service, dst: /usr/lib/systemd/system/}
  - {src: usr/lib/systemd/system/curvefs-m*.service, dst: /usr/lib/systemd/system/}
  - {src: usr/lib/sysusers.d/*, dst: /usr/lib/sysusers.d/}
