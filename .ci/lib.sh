# shellcheck shell=bash
# Functions that the gate and the suites share. Source this file in the root of the repository.

target="$(realpath -m "${CARGO_TARGET_DIR:-target}")"
cache="$(realpath -m "${XDG_CACHE_HOME:-$HOME/.cache}/graticule")"
tools="$cache/tools"
python_version="$(<"$(dirname "${BASH_SOURCE[0]}")/../.python-version")"
# The exit status of a suite that cannot run on this machine, wholly or in part. It has not passed.
SKIPPED=77
export CHECKPOINT_DISABLE=1 AWS_EC2_METADATA_DISABLED=true TF_IN_AUTOMATION=1 TF_INPUT=0 PYTHONDONTWRITEBYTECODE=1

say() { echo "${0#./}: $*"; }
fail() { say "FAILED: $*" >&2 && exit 1; }
skip() { say "SKIPPED: $*" && exit "$SKIPPED"; }
has() { command -v "$1" >/dev/null; }
minutes() { printf '%3d min %02d s' $(($1 / 60)) $(($1 % 60)); } # SECONDS

# Runs a command, and shows its output only if it fails.
quietly() {
    local output
    output="$("$@" 2>&1)" || { echo "$output" >&2 && return 1; }
}

# Retries a command for 30 s.
eventually() {
    local deadline=$((SECONDS + 30))
    until "$@" >/dev/null 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || fail "timed out: $*"
        sleep 0.2
    done
}

# `.ci/suite` first calls every suite with $PREPARE_ONLY, so that it installs and builds, and ends here.
end_of_preparation() { [ -z "${PREPARE_ONLY:-}" ] || exit 0; }

# Puts the programs in $BINARIES first in PATH. By default, it builds them: for debugging, or with $OPTIMISED in the profile
# `simulation`. This is the last step of a suite's preparation.
use_programs() {
    local profile=dev directory=debug
    [ -z "${OPTIMISED:-}" ] || profile=simulation directory=simulation
    [ -n "${BINARIES:-}" ] || cargo build --quiet --locked --workspace --bins --profile "$profile"
    BINARIES="$(realpath "${BINARIES:-$target/$directory}")"
    export BINARIES PATH="$BINARIES:$PATH"
    end_of_preparation
}

use_optimised_programs() { OPTIMISED=1 use_programs; }

# Runs a command that runs tests, and fails if its filter matches none.
at_least_one_test() { # COMMAND...
    local log status=0
    log="$(mktemp)"
    "$@" | tee "$log" && grep -q '^test result: .*\. [1-9][0-9]* passed' "$log" || status=$?
    rm "$log"
    [ "$status" = 0 ] || fail "a test failed, or none ran: $*"
}

# Runs the tests that are marked `#[ignore = "REASON; run .ci/suite SUITE"]`. They are process tests, unless $TEST_TARGET has
# another option of Cargo. $TEST_THREADS limits how many run at once.
run_ignored_tests() { # SUITE [FILTER]
    local test=(cargo test --locked --workspace "${TEST_TARGET:---test=system}") names
    quietly "${test[@]}" --no-run
    use_programs
    mapfile -t names < <("${test[@]}" -- --list --ignored 2>/dev/null | sed -n 's/: test$//p' | grep -F -- "${2:-}")
    # Without `--ignored`, Cargo only prints why each is ignored. The empty name keeps it from running all others.
    mapfile -t names < <("${test[@]}" -- --exact "" "${names[@]}" 2>/dev/null |
        sed -n "s|^test \([^ ]*\) .*ignored, .*; run \.ci/suite $1\$|\1|p")
    [ "${#names[@]}" -gt 0 ] || fail "no ignored test${2:+ that matches $2} names the suite $1"
    "${test[@]}" -- --ignored --nocapture ${TEST_THREADS:+"--test-threads=$TEST_THREADS"} --exact "${names[@]}"
}

run_unit_tests() { # FILTER
    local test=(cargo test --locked --workspace --lib)
    quietly "${test[@]}" --no-run
    end_of_preparation
    at_least_one_test "${test[@]}" -- "$1"
}

run_simulator_tests() { # TEST-PROGRAM ARGUMENT...
    local test=(cargo test --locked --workspace --profile simulation --test "$1")
    quietly "${test[@]}" --no-run
    end_of_preparation
    at_least_one_test "${test[@]}" -- "${@:2}"
}

release_commit() { # VERSION
    case "$1" in
    0.2.0) echo 7e899999f31b034d59814a8b8fac7b26f4460151 ;;
    0.4.0) echo 4ff706c5459616d8c7bf2aec8fbd721c3e9a6df5 ;;
    0.5.0) echo 58c4601d3a98eed363c87b4a45227e61618e7c20 ;;
    *) fail "unknown release $1" ;;
    esac
}

# Builds programs of release 0.5.0 once, from this repository's history, unless $PREVIOUS_BINARIES names a directory with them.
use_previous_programs() { # PROGRAM...
    local commit program missing=() source
    commit="$(release_commit 0.5.0)"
    PREVIOUS_BINARIES="$(realpath -m "${PREVIOUS_BINARIES:-$tools/released/$commit}")"
    for program; do [ -x "$PREVIOUS_BINARIES/$program" ] || missing+=("$program"); done
    [ "${#missing[@]}" -gt 0 ] || return 0
    git cat-file -e "$commit" || skip "this clone lacks the previous release; run git fetch --unshallow"
    source="$(mktemp -d)"
    git archive "$commit" | tar -x -C "$source"
    (cd "$source" && CARGO_INCREMENTAL=0 cargo build --quiet --locked --workspace "${missing[@]/#/--bin=}" --target-dir target) ||
        { rm -rf "$source" && fail "cannot build release 0.5.0"; }
    for program in "${missing[@]}"; do
        install -D "$source/target/debug/$program" "$PREVIOUS_BINARIES/$program.new"
        mv "$PREVIOUS_BINARIES/$program"{.new,}
    done
    rm -rf "$source"
}

use_debian_package() { # COMMAND [PACKAGE]
    has "$1" && return
    has apt-get || return
    local apt=(apt-get) install=(install --yes --no-install-recommends "${2:-$1}")
    if [ "$(id -u)" != 0 ]; then
        # Without a terminal, sudo would wait for a password that nobody can enter.
        if [ -t 0 ]; then apt=(sudo apt-get); else apt=(sudo --non-interactive apt-get); fi
    fi
    "${apt[@]}" "${install[@]}" >/dev/null 2>&1 || { quietly "${apt[@]}" update && quietly "${apt[@]}" "${install[@]}"; }
}

# Puts the programs of a package in PATH. It is only unpacked, because installing it would start a server.
use_unpacked_package() { # PACKAGE
    local directory="$tools/$1-debian"
    export PATH="$PATH:$directory"
    (unpack_debian_package "$1" "$directory")
}

unpack_debian_package() {
    [ -d "$2" ] && return
    has apt-get && rm -rf "$2.new" && mkdir -p "$2.new" && cd "$2.new" || return
    apt-get download "$1" >/dev/null 2>&1 || { quietly apt-get update && quietly apt-get download "$1"; } || return
    dpkg-deb --extract ./*.deb . && mv usr/bin "$2" && cd .. && rm -r "$2.new"
}

# Debian's packages of these languages are too old, so they are not installed.
require_python() { is_at_least "$python_version" python3 --version || fail "install Python $python_version as python3"; }
require_node() { { is_at_least 26 node --version && has npm; } || fail "install Node.js 26 or later, with npm"; }
require_java() { is_at_least 25 javac --version || fail "install a JDK of Java 25 or later"; }

# Tests the first version number that a command prints.
is_at_least() { # VERSION COMMAND...
    [[ "$("${@:2}" 2>/dev/null)" =~ [0-9]+(\.[0-9]+)* ]] && printf '%s\n' "$1" "${BASH_REMATCH[0]}" | sort --version-sort --check=quiet
}

# Installs only the package itself, unless $WITH_DEPENDENCIES is set.
use_conda_package() { # NAME VERSION; installs into $tools/NAME-VERSION
    local prefix="$tools/$1-$2" options=(--yes)
    [ -e "$prefix/installed" ] && return
    [ -n "${WITH_DEPENDENCIES:-}" ] || options+=(--no-deps)
    has micromamba && rm -rf "$prefix" &&
        quietly micromamba create "${options[@]}" --prefix "$prefix" --channel conda-forge "$1=$2" && touch "$prefix/installed"
}

use_python_package() { # NAME VERSION; puts its program first in PATH
    local prefix="$tools/$1-$2-python$python_version"
    if [ ! -e "$prefix/installed" ]; then
        require_python
        python3 -m venv --clear "$prefix" && quietly "$prefix/bin/pip" install --no-compile "$1==$2" &&
            mkdir "$prefix/program" && ln -s "../bin/$1" "$prefix/program" && touch "$prefix/installed" || return
    fi
    export PATH="$prefix/program:$PATH"
}

use_python_requirements() { # FILE; puts a Python with these packages first in PATH
    local prefix
    prefix="$tools/python$python_version-$(sha256sum <"$1" | cut -c 1-12)"
    if [ ! -e "$prefix/installed" ]; then
        require_python
        { python3 -m venv --clear "$prefix" && quietly "$prefix/bin/pip" install --requirement "$1"; } ||
            fail "cannot install the packages in $1"
        touch "$prefix/installed"
    fi
    export PATH="$prefix/bin:$PATH"
}

use_npm_packages() { # DIRECTORY; installs those of its package-lock.json into $packages/node_modules
    # npm mistakes a prefix behind a symbolic link for a dependency.
    packages="$(realpath -m "$tools")/${1##*/}-$(sha256sum <"$1/package-lock.json" | cut -c 1-12)"
    [ -e "$packages/installed" ] && return
    { mkdir -p "$packages" && cp "$1"/package{,-lock}.json "$packages" &&
        quietly npm ci --prefix "$packages" --ignore-scripts --no-audit --no-fund; } ||
        fail "cannot install the packages in $1/package-lock.json"
    touch "$packages/installed"
}

# Runs `go build` or `go install` without optimisation, which takes less time.
unoptimised_go() { # COMMAND ARGUMENT...
    CGO_ENABLED=0 quietly go "$1" -buildvcs=false -gcflags='all=-N -l' "${@:2}"
}

use_go_program() { # NAME MODULE@VERSION; prefers a program in PATH
    local directory="$tools/$1-${2#*@}"
    export PATH="$PATH:$directory"
    has "$1" || GOBIN="$directory" unoptimised_go install "$2"
}

use_terraform() {
    local version=1.15.5
    use_conda_package terraform "$version" && export PATH="$tools/terraform-$version/bin:$PATH"
    has terraform && [[ "$(terraform version 2>/dev/null)" = "Terraform v${version%.*}."* ]]
}

use_step_ca() { use_go_program step-ca github.com/smallstep/certificates/cmd/step-ca@v0.31.0; }

# Fills DIRECTORY with `FUNCTION DIRECTORY`. The result is cached until the text of the function changes.
cached_root() { # NAME DIRECTORY FUNCTION
    local cached
    cached="$tools/$1-$(declare -f "$3" | sha256sum | cut -c-12).tar"
    mkdir -p "$tools" "$2"
    if [ -e "$cached" ]; then
        tar -xf "$cached" -C "$2"
    else
        use_debian_package debootstrap && "$3" "$2" &&
            tar -cf "$cached.$$" --exclude='*.deb' -C "$2" . && mv "$cached.$$" "$cached"
    fi
}

bootstrap_minimal() { quietly unshare --mount debootstrap --variant=minbase --include=systemd,logrotate,libcap2-bin bookworm "$1"; }

bootstrap_cloud() {
    quietly unshare --mount debootstrap --variant=minbase \
        --include=systemd,systemd-sysv,dbus,openssh-server,sudo,curl,jq,openssl,logrotate,iproute2 trixie "$1" &&
        # debootstrap cannot resolve the virtual packages that cloud-init depends on.
        quietly env DEBIAN_FRONTEND=noninteractive unshare --pid --kill-child --mount-proc --root "$1" \
            sh -ec 'apt-get update; apt-get install --yes --no-install-recommends cloud-init unattended-upgrades'
}

# Creates a minimal Debian 12 with systemd, logrotate and setcap.
create_debian_root() { cached_root bookworm "$1" bootstrap_minimal; } # DIRECTORY

# Creates a Debian 13 with cloud-init and an SSH server, like the images of the clouds.
create_cloud_root() { cached_root trixie "$1" bootstrap_cloud; } # DIRECTORY

# Writes the node.toml, documents and certificate of one node, whose backend for eu-only.example is 127.0.0.1:9101.
create_node_directory() { # DIRECTORY AUTHORITY
    local extension
    quietly graticule init "$1"
    quietly graticule ca init "$2" --mesh example
    quietly graticule ca issue --ca "$2" --region eu-central --node eu-central-1 --out "$1/certificates"
    for extension in pem key; do mv "$1/certificates"/{eu-central-1,node}."$extension"; done
}

# Copies the modules without local state, and lets Terraform find no provider except those in DIRECTORY/providers.
copy_terraform() { # DIRECTORY
    git ls-files -z --cached --others --exclude-standard terraform node/packaging geo/data/known-places.txt | xargs -0 cp --parents -t "$1"
    mkdir "$1/providers"
    export TF_CLI_CONFIG_FILE="$1/terraformrc"
    # Unlike a mirror, overrides spare Terraform a checksum of more than 1 GB in every command.
    cat >"$TF_CLI_CONFIG_FILE" <<CONFIG
provider_installation {
  dev_overrides {
    "hashicorp/aws"       = "$1/providers"
    "hashicorp/tls"       = "$1/providers"
    "hetznercloud/hcloud" = "$1/providers"
  }
  filesystem_mirror { path = "$1/providers" }
}
CONFIG
}

# Starts step-ca in DIRECTORY/step-ca, with the configuration of the documentation and the authority DIRECTORY/authority.
start_step_ca() { # DIRECTORY ADDRESS PORT
    sed -n '/^{/,/^}/p' docs/guides/certificates.md | sed "s|/etc/step-ca|$1|; s|ca.example.com|$2|; s|:443|$2:$3|" >"$1/ca.json"
    STEPPATH="$1" terraform/modules/rollout/daemon start "$1/step-ca" step-ca "$1/ca.json"
    eventually curl --fail --cacert "$1/authority/ca.pem" "https://$2:$3/health"
}
