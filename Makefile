# Entry points for building and testing. All output goes to build/.
#
#   make            Build curvefs, curvefs-mds, curvefs-metaserver and libcurvefs.so in build/release.
#   make demo       Build without optimization in build/quick, then demonstrate a standalone file system and a cluster.
#   make test       Run the quick tests with that build. The last line is "N passed, N failed".
#   make test-full  Also run the long tests, the simulators, the sanitizers and the fuzzers.
#   make release-check  Build the artifacts and test them for many hours. It resumes, and writes one report. STEPS selects steps.
#   make soak       Run the simulator with new seeds until it is interrupted. SOAK has arguments for scripts/soak.py.
#   make install    Install to PREFIX (default /usr/local), with the mount(8) helpers in /sbin. Honors DESTDIR.
#   make dist       Build the portable programs, packages, wheel and images in build/dist. ARCH is x86_64 or aarch64.
#   make deps       Install the build dependencies. The targets above do this as needed.
#   make python-deps  Install what `pip install .` needs to build the Python package on Debian 12.
#   make docs       Regenerate what is derived from the code: two reference pages, and the versions of the Helm charts.
#   make site       Build the documentation as a web site in build/site.
#   make format     Format the C++ sources.
#
# Add CLIENT_ONLY=1 to leave out the metaserver, which needs Go.

PRESET ?= $(shell scripts/deps.sh --preset)
ARCH ?= x86_64
PREFIX ?= /usr/local
JOBS ?= $(shell nproc)
BUILD = build/$(PRESET)
export JOBS CLIENT_ONLY
# The toolchain provides what the system lacks. See scripts/setup_tools.sh.
export PATH := $(CURDIR)/build/toolchain/bin:$(PATH):$(CURDIR)/build/toolchain/tools/bin

.PHONY: all build demo test test-full release-check soak install uninstall dist clean deps python-deps docs site format

all: build

deps:
	@scripts/deps.sh build

python-deps:
	@CLIENT_ONLY=1 scripts/deps.sh build

build: deps
	@scripts/build.sh $(PRESET) curvefs-programs

demo:
	@scripts/build_demo.sh

# EXTRA_TESTS names further groups of scripts/test.sh.
test:
	@scripts/deps.sh build quick test $(filter long lint asan-ci asan tsan package portable kernels kubernetes gateways,$(EXTRA_TESTS))
	@scripts/test.sh $(EXTRA_TESTS) unit e2e python

test-full:
	@scripts/deps.sh build quick test long lint asan package kubernetes gateways full
	@scripts/test.sh full

release-check:
	@scripts/deps.sh build quick test long lint asan package kubernetes gateways full bench
	@scripts/release_check.py $(STEPS)

# The portable build has no simulator.
soak: override PRESET := $(subst x86_64,release,$(PRESET))
soak:
	@scripts/deps.sh build test $(if $(filter release debug,$(PRESET)),,asan)
	@WITH_TESTS=ON scripts/build.sh $(PRESET) simulate
	@scripts/soak.py $(BUILD)/simulate $(SOAK)

# The systemd units are not enabled. 'curvefs server init' or 'curvefs server join' enables the one that a host needs.
SYSTEMD ?= /lib/systemd/system
install: build
	@scripts/install.sh $(BUILD) "$(DESTDIR)" $(PREFIX) $(SYSTEMD)

uninstall:
	cd "$(DESTDIR)/" && rm -f sbin/mount.curvefs sbin/mount.fuse.curvefs sbin/umount.fuse.curvefs .$(SYSTEMD)/curvefs-*.service
	cd "$(DESTDIR)$(PREFIX)" && rm -rf bin/curvefs bin/curvefs-mds bin/curvefs-metaserver lib/sysusers.d/curvefs.conf \
	  include/curvefs lib/libcurvefs.so* lib/cmake/curvefs lib/pkgconfig/curvefs.pc \
	  share/doc/curvefs share/man/man1/curvefs.1 share/man/man1/curvefs-*.1 share/bash-completion/completions/curvefs \
	  share/zsh/site-functions/_curvefs share/fish/vendor_completions.d/curvefs.fish

dist:
	@scripts/deps.sh dist
	@scripts/build.sh $(ARCH) curvefs-programs
	@scripts/package.sh $(ARCH) build/dist $(KINDS)

docs: build
	$(BUILD)/curvefs config --markdown > docs/reference/configuration.md
	scripts/command_reference.py $(BUILD)/curvefs > docs/reference/commands.md
	sed -Ei "s/^(version|appVersion): .*/\1: $$(scripts/version.sh)/" deploy/helm/*/Chart.yaml

site:
	@scripts/deps.sh site
	@scripts/site/build.sh

format:
	find src include python examples test bench -name '*.[ch]' -o -name '*.cc' | xargs clang-format-22 -i

clean:
	rm -rf build
