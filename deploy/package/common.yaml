# The nFPM settings of all packages. scripts/package.sh appends one of the other files, and runs nFPM in the directory
# into which scripts/install.sh has installed.
arch: ${ARCHITECTURE}
version: ${VERSION}
release: ${REVISION}
maintainer: ${MAINTAINER}
license: Apache-2.0
section: otherosfs
priority: optional
umask: 0o022
recommends: [ca-certificates]
