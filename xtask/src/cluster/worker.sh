# Furnishes the namespaces of one more node, inside those of enter.sh, whose read-only kernel settings it inherits.
set -eu
hostname "$NAME"
for folder in /var/log /var/lib; do mount -n -t tmpfs none $folder; done
mount --make-rshared /

# Each kubelet removes the cgroups of pods that it does not know, so each gets a root of its own.
for hierarchy in /sys/fs/cgroup/*; do
  mkdir -p "$hierarchy/$NAME"
  for file in cpuset.cpus cpuset.mems; do
    if [ -e "$hierarchy/$file" ]; then cat "$hierarchy/$file" > "$hierarchy/$NAME/$file"; fi
  done
done

# The only cable leads to the network namespace of the control plane, which is that of process 1.
ip link set lo up
ip link add eth0 type veth peer name "$NAME" netns 1
ip address add "$ADDRESS/24" dev eth0
ip link set eth0 up
ip route add default via "$GATEWAY"
echo 1 > /proc/sys/net/ipv4/ip_forward
ip link add cni0 type bridge
ip link set cni0 address 02:00:00:00:00:01
