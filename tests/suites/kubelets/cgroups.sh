# shellcheck shell=bash
# Cgroups below those of this shell, whose limits therefore still apply.

controllers=(blkio cpu cpuacct cpuset devices freezer memory pids systemd)

# Prints the hierarchy that has a controller, such as `cpu,cpuacct` or `name=systemd`.
hierarchy_of() { awk -F: -v wanted="(^|[,=])$1(,|$)" '$2 ~ wanted { print $2 }' /proc/self/cgroup; } # CONTROLLER

own_cgroup() { echo "/sys/fs/cgroup/$1$(awk -F: -v wanted="$(hierarchy_of "$1")" '$2 == wanted { print $3 }' /proc/self/cgroup)"; }

# Prints one controller of each hierarchy.
distinct_controllers() {
    local controller
    for controller in "${controllers[@]}"; do echo "$controller $(hierarchy_of "$controller")"; done | awk '!seen[$2]++ { print $1 }'
}

has_cgroups() {
    local controller
    for controller in "${controllers[@]}"; do
        [ -n "$(hierarchy_of "$controller")" ] && [ -w "$(own_cgroup "$controller")" ] || return
    done
}

enter_cgroup() { # NAME
    local controller parent shell="$BASHPID"
    for controller in $(distinct_controllers); do
        parent="$(own_cgroup "$controller")"
        mkdir "$parent/$1" || return
        # A new cpuset has neither cores nor memory.
        [ "$controller" != cpuset ] || cp "$parent"/cpuset.{cpus,mems} "$parent/$1" || return
        echo "$shell" >"$parent/$1/cgroup.procs" || return
    done
}

# Waits until the processes of a cgroup have ended, and removes it with its children.
remove_cgroup() { # NAME
    local controller directory
    for controller in $(distinct_controllers); do
        directory="$(own_cgroup "$controller")/$1"
        [ ! -d "$directory" ] || eventually find "$directory" -depth -type d -delete
    done
}
