# shellcheck shell=bash
# Functions that the checks of packages and deployments share. Source this file in the root of the repository.

target="$(realpath -m "${CARGO_TARGET_DIR:-target}")"
tools="$target/tools"
export CHECKPOINT_DISABLE=1 AWS_EC2_METADATA_DISABLED=true TF_IN_AUTOMATION=1 TF_INPUT=0 PYTHONDONTWRITEBYTECODE=1

say() { echo "$(basename "$0"): $*"; }
fail() { say "FAILED: $*" >&2 && exit 1; }
skip() { say "SKIPPED: $*"; }
has() { command -v "$1" >/dev/null; }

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

# Puts the programs in $BINARIES first in PATH; by default, those of a debug build.
use_programs() {
    [ -n "${BINARIES:-}" ] || quietly cargo test --locked --workspace --test version --test cli --test console --no-run
    BINARIES="$(realpath "${BINARIES:-$target/debug}")"
    export BINARIES PATH="$BINARIES:$PATH"
}

use_debian_package() { # COMMAND [PACKAGE]
    has "$1" && return
    [ "$(id -u)" = 0 ] && has apt-get || return
    local install=(apt-get install --yes --no-install-recommends "${2:-$1}")
    "${install[@]}" >/dev/null 2>&1 || { quietly apt-get update && quietly "${install[@]}"; }
}

use_conda_package() { # NAME VERSION; installs into $tools/NAME-VERSION
    local prefix="$tools/$1-$2"
    [ -e "$prefix/installed" ] && return
    has micromamba && rm -rf "$prefix" &&
        quietly micromamba create --yes --no-deps --prefix "$prefix" --channel conda-forge "$1=$2" && touch "$prefix/installed"
}

use_terraform() {
    local version=1.15.5
    use_conda_package terraform "$version" && export PATH="$tools/terraform-$version/bin:$PATH"
    has terraform && [[ "$(terraform version 2>/dev/null)" = "Terraform v${version%.*}."* ]]
}

use_step_ca() {
    export PATH="$PATH:$tools"
    # Without optimisation, the build takes less time.
    has step-ca || GOBIN="$tools" CGO_ENABLED=0 quietly go install -gcflags='all=-N -l' \
        github.com/smallstep/certificates/cmd/step-ca@v0.30.2
}

# Creates a minimal Debian system with systemd. The download is cached.
create_debian_root() { # DIRECTORY
    local cached="$tools/bookworm.tar"
    mkdir -p "$tools" "$1"
    if [ -e "$cached" ]; then
        tar -xf "$cached" -C "$1"
    else
        use_debian_package debootstrap && quietly unshare --mount debootstrap --variant=minbase --include=systemd bookworm "$1" &&
            tar -cf "$cached.new" --exclude='*.deb' -C "$1" . && mv "$cached.new" "$cached"
    fi
}

# Copies the modules without local state, and lets Terraform find no provider except those in DIRECTORY/providers.
copy_terraform() { # DIRECTORY
    git ls-files -z --cached --others --exclude-standard terraform node/packaging | xargs -0 cp --parents -t "$1"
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
    sed -n '/^{/,/^}/p' docs/certificate-renewal.md | sed "s|/etc/step-ca|$1|; s|ca.example.com|$2|; s|:443|$2:$3|" >"$1/ca.json"
    STEPPATH="$1" terraform/modules/rollout/daemon start "$1/step-ca" step-ca "$1/ca.json"
    eventually curl --fail --cacert "$1/authority/ca.pem" "https://$2:$3/health"
}
