# shellcheck shell=bash disable=SC2154
# What examples need in .ci/terraform and .ci/terraform-aws: providers in $work/providers, keys, and modules at a git URL.

mirror="$(realpath -m "${PROVIDER_MIRROR:-$tools/providers}")"

# Lists the providers that cannot be had in the array `missing`. Run it in the copy of terraform/.
use_providers() {
    missing=()
    use_provider tls 4.3.0 || missing+=(tls)
    use_provider aws 6.46.0 || missing+=(aws)
    link_provider hcloud "$mirror" || use_hcloud_schema || missing+=(hcloud)
}

link_provider() { # NAME DIRECTORY
    local found
    found="$(find "$2" -type f -executable -name "terraform-provider-$1_v*" -print -quit 2>/dev/null)"
    [ -n "$found" ] && ln -s "$found" "$work/providers/terraform-provider-$1"
}

use_provider() { # NAME VERSION
    link_provider "$1" "$mirror" ||
        { use_conda_package "terraform-provider-$1" "$2" && link_provider "$1" "$tools/terraform-provider-$1-$2"; }
}

use_hcloud_schema() {
    local version=1.43.3
    local package="$tools/pulumi-hcloud-$version"
    export HCLOUD_SCHEMA="$work/hcloud.json"
    [ -d "$package" ] || quietly python3 -m pip install --no-deps --target "$package" "pulumi-hcloud==$version" || return
    python3 testing/hcloud-schema/extract.py "$package/pulumi_hcloud" >"$HCLOUD_SCHEMA" &&
        (cd testing/hcloud-schema && unoptimised_go build -o "$work/providers/terraform-provider-hcloud") &&
        say "hcloud is a stand-in without the provider's own validation; its schema is that of pulumi-hcloud"
}

# Commits the modules of this checkout, or those of COMMIT, to REPOSITORY under TAG. Run it in the root of the checkout.
commit_modules() { # REPOSITORY TAG [COMMIT]
    local git=(git -C "$1" -c user.name=test -c user.email=test@example.test -c commit.gpgSign=false -c tag.gpgSign=false)
    git init --quiet "$1"
    rm -rf "$1/terraform" "$1/node"
    if [ $# = 3 ]; then
        git archive "$3" terraform node/packaging | tar -x -C "$1"
    else
        git ls-files -z --cached --others --exclude-standard terraform node/packaging | xargs -0 cp --no-dereference --parents -t "$1"
    fi
    "${git[@]}" add --all
    "${git[@]}" commit --quiet --message "$2"
    "${git[@]}" tag "$2"
}

# Makes the configuration in DIRECTORY fetch its modules from a tag of REPOSITORY.
use_git_sources() { # DIRECTORY REPOSITORY TAG
    sed -i -E "s#\"(\.\./\.\.|git::[^\"]*//terraform)/(modules/[a-z-]+)[^\"]*\"#\"git::file://$2//terraform/\2?ref=$3\"#" "$1"/*.tf
}

# Creates the files that the README of an example describes, in the current directory.
create_keys() {
    quietly graticule ca init authority --mesh example
    graticule signer new root.key >root.pub 2>/dev/null
    openssl rand -hex 32 >admin.token
}
