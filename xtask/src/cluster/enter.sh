# Furnishes the new namespaces, then runs its arguments. Every mount, interface and setting below is inside them.
set -eu
hostname node
for folder in /run /var/log /var/lib /dev/shm; do mount -n -t tmpfs none $folder; done

mount -t sysfs none /sys
mount -t tmpfs none /sys/fs/cgroup
for controllers in $CONTROLLERS; do
  folder=/sys/fs/cgroup/${controllers#name=}
  mkdir "$folder"
  case $controllers in name=*) options=none,$controllers ;; *) options=$controllers ;; esac
  mount -t cgroup -o "$options" none "$folder"
  case $controllers in *,*) for one in ${controllers//,/ }; do ln -s "$folder" "/sys/fs/cgroup/$one"; done ;; esac
done

# These settings have no namespace, and kubelet would write them for the whole machine. It finds files with the values that it wants.
for folder in kernel vm fs; do mount --bind -o ro /proc/sys/$folder /proc/sys/$folder; done
for setting in $KUBELET_WANTS; do
  file=/run/${setting//\//_}
  echo "${setting#*=}" > "$file"
  mount --bind "$file" "/proc/sys/${setting%=*}"
done
mount --bind /dev/null /dev/kmsg
printf 'nameserver %s\nsearch cluster.local\noptions ndots:5\n' "$NODE" > /run/resolv.conf
mount --bind /run/resolv.conf /etc/resolv.conf
mount --make-rshared /

ip link set lo up
ip link add cni0 type bridge
# A bridge without an address of its own changes it whenever a pod leaves.
ip link set cni0 address 02:00:00:00:00:01
ip address add "$NODE/24" dev cni0
ip link set cni0 up
ip route add "$SERVICES" dev cni0
echo 1 > /proc/sys/net/ipv4/ip_forward

# iptables is unpacked, not installed, so it has to be shown its libraries.
libraries=$DEBIAN/usr/lib/$(uname -m)-linux-gnu
mkdir /run/bin
for name in {iptables,ip6tables}{,-save,-restore}; do
  printf '#!/bin/sh\nLD_LIBRARY_PATH="%s" XTABLES_LIBDIR="%s/xtables" exec "%s" %s "$@"\n' \
    "$libraries" "$libraries" "$DEBIAN/usr/sbin/xtables-nft-multi" $name > /run/bin/$name
  chmod +x /run/bin/$name
done

# The first process of the namespace has to reap those that containers leave.
exec "$DEBIAN/usr/bin/catatonit" -- "$@"
