# shellcheck shell=bash
# Runs Python tests side by side, each file in a network with only loopback. Source this file after .ci/lib.sh.

# The tests answer DNS queries themselves. With process ids of its own, everything that a test starts ends with it.
isolated() { # COMMAND...
    unshare --user --map-root-user --net --ipc --pid --kill-child --mount-proc \
        sh -ec 'ip link set lo up; mount --bind "$0" /etc/resolv.conf; "$@"' "$work/resolv.conf" "$@"
}

# How many files run at once, and further variables for them as NAME=VALUE. A script may change both.
files_at_once=6
test_environment=()

run_untaken_files() { # DIRECTORY NAME...; runs those that no other call has taken
    local name
    for name in "${@:2}"; do
        mkdir "$work/$name.taken" 2>/dev/null || continue
        # An empty environment has no proxy, and no setting for nodes.
        isolated env -i PATH="$PATH" HOME="$work" TMPDIR="$work" PYTHONPATH="$PWD/$1:$PWD/tests:$PWD/tests/suites/docs" \
            "${test_environment[@]}" timeout --foreground 900 python3 -Bu -m unittest --verbose "test_$name" \
            >"$work/$name.log" 2>&1 || continue
        touch "$work/$name.passed"
    done
}

run_isolated() { # DIRECTORY [NAME[.CLASS[.TEST]]...]
    local name names=("${@:2}") processes=() failed=()
    [ $# -gt 1 ] || mapfile -t names < <(basename -s .py "$1"/test_*.py | sed 's/^test_//')
    for _ in $(seq "$files_at_once"); do
        run_untaken_files "$1" "${names[@]}" &
        processes+=($!)
    done
    wait "${processes[@]}"
    for name in "${names[@]}"; do
        if [ -e "$work/$name.passed" ]; then cat "$work/$name.log"; else failed+=("$name"); fi
    done
    for name in "${failed[@]}"; do cat "$work/$name.log"; done
    [ "${#failed[@]}" = 0 ] || fail "${failed[*]}"
    say "passed in $SECONDS s: ${names[*]}"
}

work="$(mktemp -d)"
trap 'rm -rf "$work"' EXIT
echo "nameserver 127.0.0.1" >"$work/resolv.conf"
PATH="$PATH:/usr/sbin:/sbin"
use_debian_package ip iproute2 || fail "install iproute2"
isolated true || skip "cannot create user and network namespaces"
