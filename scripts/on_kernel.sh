#!/usr/bin/env bash
# Runs a command on the kernel of a Debian release, in a virtual machine without a network. Needs root on x86-64.
#
#   scripts/on_kernel.sh bullseye|bookworm COMMAND...
#
# The command sees this machine's files read-only, except for /tmp and /run, which are empty. The script fails if the
# command does. Without KVM, programs run 10 to 20 times as slowly.
set -euo pipefail
scripts=$(realpath "$(dirname "$0")")
suite=$1 kernel=$scripts/../build/roots/kernel-$1
shift
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

if [ ! -d "$kernel" ]; then
  mmdebstrap --quiet --variant=extract --include=linux-image-amd64,busybox-static --setup-hook="$scripts/copy_apt_settings.sh" \
    "$suite" "$work/debian" "${DEBIAN_MIRROR:-http://deb.debian.org/debian}"
  mkdir -p "$(dirname "$kernel")"
  mv "$work/debian" "$kernel"
fi

mkdir -p "$work"/initrd/{bin,root}
(cd "$kernel" && find lib/modules -regextype egrep -regex '.*/(virtio|9p|fuse|fscache|netfs|ext4|jbd2|mbcache|crc|loop)[^/]*\.ko' |
  xargs cp --parents -t "$work/initrd" bin/busybox)
printf 'cd %q && %s\n' "$PWD" "${*@Q}" >"$work/initrd/command"
cat >"$work/initrd/init" <<'END'
#!/bin/busybox sh
/bin/busybox --install /bin
set -e
depmod
modprobe -a virtio_pci virtio_blk 9pnet_virtio 9p crc32c_generic ext4 fuse loop
mount -t 9p -o ro,trans=virtio,cache=loose,msize=512000 host /root
cd /root
mount -t proc proc proc; mount -t sysfs sysfs sys; mount -t fusectl fusectl sys/fs/fuse/connections
mount -t devtmpfs devtmpfs dev; mount -t tmpfs tmpfs run; mount -t ext4 dev/vda tmp
mkdir dev/shm; chmod 1777 tmp dev/shm; chmod 666 dev/fuse; ln -s /proc/self/fd dev/fd
ip link set lo up
export HOME=/tmp PATH=/usr/sbin:/usr/bin:/bin
exec switch_root . /bin/bash -c "($(cat /command)) 2>&1 </dev/null | cat; echo exit status \$PIPESTATUS on \$(uname -r); stty sane
                                 echo b >/proc/sysrq-trigger"
END
chmod +x "$work/initrd/init"
(cd "$work/initrd" && find . | cpio --quiet -o -H newc >../initrd.img)
mkfs.ext4 -q "$work/disk" 16G >/dev/null

# The KVM of some virtual machines lacks basic CPU features, and the guest then hangs. With `enforce`, QEMU refuses to start.
qemu=(qemu-system-x86_64 -cpu Westmere,+rdrand,enforce -nodefaults -display none) accelerator=tcg
if echo quit | "${qemu[@]}" -accel kvm -S -monitor stdio >/dev/null 2>&1; then accelerator=kvm; fi

"${qemu[@]}" -accel $accelerator -smp 2 -m 4G -serial stdio -no-reboot \
  -kernel "$kernel"/boot/vmlinuz-* -initrd "$work/initrd.img" -append "console=ttyS0 quiet panic=-1 mitigations=off" \
  -drive "file=$work/disk,format=raw,if=virtio,cache=unsafe" \
  -virtfs local,path=/,mount_tag=host,security_model=none,readonly=on,multidevs=remap </dev/null | tee "$work/console"
grep -q '^exit status 0 on' "$work/console"
