name: curvefs
description: |-
  POSIX file system for one machine or many (client)
  This package has the client and the administration commands.
overrides:
  deb:
    depends: [libc6 (>= 2.28)]
    recommends: [ca-certificates, fuse3]
    suggests: [libnbd0]
  rpm:
    depends: [glibc >= 2.28, findutils]
    recommends: [ca-certificates, fuse3]
    suggests: [libnbd]
scripts:
  postinstall: scripts/client_postinstall.sh
contents:
  - {src: usr/lib/systemd/system/curvefs-shutdown.service, dst: /usr/lib/systemd/system/}
  - {src: ../curvefs-shutdown.service, dst: /usr/lib/systemd/system/multi-user.target.wants/curvefs-shutdown.service, type: symlink}
  - {dst: /etc/curvefs, type: dir}
  - {src: usr/bin/curvefs, dst: /usr/bin/}
  - {src: sbin/*, dst: /sbin/, packager: deb}
  - {src: sbin/*, dst: /usr/sbin/, packager: rpm}
  - {src: usr/share/doc/curvefs, dst: /usr/share/doc/curvefs, type: tree}
  - {src: usr/share/man/man1/*, dst: /usr/share/man/man1/}
  - {src: usr/share/bash-completion/completions/*, dst: /usr/share/bash-completion/completions/}
  - {src: usr/share/fish/vendor_completions.d/*, dst: /usr/share/fish/vendor_completions.d/}
  - {src: usr/share/zsh/site-functions/*, dst: /usr/share/zsh/vendor-completions/, packager: deb}
  - {src: usr/share/zsh/site-functions/*, dst: /usr/share/zsh/site-functions/, packager: rpm}
