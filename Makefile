# Entry points for building and testing. All output goes to build/.
#
#   make            Build the programs: build/release/curvefs, curvefs-mds and curvefs-metaserver.
#   make demo       Build, then demonstrate a standalone file system and a cluster.
#   make test       Build and run the tests. The last line is "N passed, N failed".
#   make test-full  Also run the sanitizers, the fuzzers and the long random and crash tests.
#   make install    Install to PREFIX (default /usr/local), with the mount(8) helpers in /sbin. Honors DESTDIR.
#   make deps       Install the build dependencies. The targets above do this as needed.
#   make docs       Regenerate the reference pages that are derived from the code.
#   make format     Format the C++ sources.
#
# Add CLIENT_ONLY=1 to leave out the metaserver, which needs Go.

PRESET ?= release
PREFIX ?= /usr/local
JOBS ?= $(shell nproc)
BUILD = build/$(PRESET)
export JOBS CLIENT_ONLY

.PHONY: all build demo test test-full install uninstall clean deps docs format

all: build

deps:
	@scripts/deps.sh build

build: deps
	@scripts/build.sh $(PRESET) curvefs-programs

demo:
	@scripts/deps.sh build demo
	@scripts/build.sh $(PRESET) curvefs-programs
	@scripts/demo.sh $(BUILD)/curvefs
	@scripts/demo_cluster.sh $(BUILD)/curvefs || [ $$? -eq 77 ]

# EXTRA_TESTS names further groups of scripts/test.sh.
test:
	@scripts/deps.sh build test $(if $(filter lint,$(EXTRA_TESTS)),lint)
	@scripts/test.sh unit e2e $(EXTRA_TESTS)

test-full:
	@scripts/deps.sh build test lint full
	@scripts/test.sh full

# The systemd units are not enabled. Start them after creating their configuration files in /etc/curvefs.
SYSTEMD ?= /lib/systemd/system
install: build
	install -D -m 755 $(BUILD)/curvefs $(DESTDIR)$(PREFIX)/bin/curvefs
	install -d $(DESTDIR)/etc/curvefs $(DESTDIR)/sbin $(DESTDIR)$(SYSTEMD) $(DESTDIR)$(PREFIX)/share/doc/curvefs/examples
	ln -sfn $(PREFIX)/bin/curvefs $(DESTDIR)/sbin/mount.curvefs
	ln -sfn $(PREFIX)/bin/curvefs $(DESTDIR)/sbin/mount.fuse.curvefs
	ln -sfn $(PREFIX)/bin/curvefs $(DESTDIR)/sbin/umount.fuse.curvefs
	for p in mds metaserver; do \
	  [ ! -x $(BUILD)/curvefs-$$p ] || install -m 755 $(BUILD)/curvefs-$$p $(DESTDIR)$(PREFIX)/bin/curvefs-$$p; \
	  sed 's#/usr/local/#$(PREFIX)/#' dist/curvefs-$$p.service > $(DESTDIR)$(SYSTEMD)/curvefs-$$p.service; \
	  install -m 644 dist/$$p.toml $(DESTDIR)$(PREFIX)/share/doc/curvefs/examples/$$p.toml; \
	done
	cp -r dist/monitoring $(DESTDIR)$(PREFIX)/share/doc/curvefs/examples
	cp -r docs/. $(DESTDIR)$(PREFIX)/share/doc/curvefs

uninstall:
	rm -f $(DESTDIR)$(PREFIX)/bin/curvefs $(DESTDIR)/sbin/mount.curvefs $(DESTDIR)/sbin/mount.fuse.curvefs $(DESTDIR)/sbin/umount.fuse.curvefs
	for p in mds metaserver; do rm -f $(DESTDIR)$(PREFIX)/bin/curvefs-$$p $(DESTDIR)$(SYSTEMD)/curvefs-$$p.service; done
	rm -rf $(DESTDIR)$(PREFIX)/share/doc/curvefs

docs: build
	$(BUILD)/curvefs config --markdown > docs/reference/configuration.md

format:
	find src test bench -name '*.h' -o -name '*.cc' | xargs clang-format-19 -i

clean:
	rm -rf build
