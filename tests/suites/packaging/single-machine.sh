# shellcheck shell=bash disable=SC2016,SC2154
# The part of `fleet` in which a fleet of one machine restarts and upgrades under traffic, with an open stream.

# The goal is a second. The default leaves room for the start of an unoptimised node.
wait_max_s="${WAIT_MAX_S:-2}"

# Runs a script on the machine. No request may fail or wait too long meanwhile. Adds the requests to $served.
under_traffic() { # SCRIPT
    local result
    result="$(python3 tests/suites/packaging/traffic.py call "${addresses[solo]}" acme.app.example "$work/roots.pem" \
        bash -c "$(declare -p work destinations; declare -f log_in); log_in ssh solo sh -e <<<\"\$0\"" "$1")"
    say "$SECONDS s: $1: $result"
    jq -e --argjson limit "$wait_max_s" '.status == 0 and .failures == [] and .longest_wait_s <= $limit' <<<"$result" >/dev/null ||
        fail "clients have noticed: $(on solo 'journalctl --unit graticule --lines 60 --output cat')"
    served=$((served + $(jq .served <<<"$result")))
}

is_counted() { graticule usage acme --json | jq -e --argjson due "$served" '([.totals[].requests] | add) == $due and (.gaps // []) == []'; }

restart_single_machine() {
    local -x XDG_CONFIG_HOME="$work/solo-workstation"
    local served=1 # The request that finds the certificate.
    python3 tests/suites/packaging/traffic.py serve 192.0.2.1 8001 2>/dev/null &
    # The CA's challenges go to this address.
    addresses[solo]="${addresses[us-1]}"
    boot solo
    cp "$work/graticule.deb" "$work/solo/root"
    quietly invite_and_join solo fsn1 --domain app.example --backend 192.0.2.1:8001 --email ops@example.com
    quietly graticule history export "$work/solo-documents"
    printf '%s\n' 'budgets.monthly.quota = "1000000/month"' 'budgets.all = { rate = "5000/s", strict = true }' \
        >>"$work/solo-documents/plans/standard.toml"
    quietly graticule apply "$work/solo-documents/plans/standard.toml"
    quietly graticule tenant add acme --plan standard --allow set:EU
    patiently is_served solo

    under_traffic 'systemctl restart graticule'
    under_traffic 'dpkg --install /root/graticule.deb >/dev/null'
    (eventually is_counted) || fail "expected $served requests, and no gap: $(graticule usage acme 2>&1)"
    patiently graticule status --fail-on-problems critical

    say "$SECONDS s: keep a node that could not start again"
    on solo 'process="$(systemctl show graticule --property MainPID)"
        for file in /etc/graticule/node.toml /etc/graticule/certificates/ca.pem; do
            cp -p "$file" /root/saved; echo broken >"$file"
            if systemctl reload graticule 2>/dev/null; then exit 1; fi
            if dpkg --install /root/graticule.deb >/root/output 2>&1; then exit 1; fi
            grep -qF "$file" /root/output
            logrotate --force /etc/logrotate.d/graticule
            cat /root/saved >"$file"; systemctl reload graticule
        done
        test "$(systemctl show graticule --property MainPID)" = "$process"'
    is_served solo || fail "a refused upgrade has stopped the node"

    say "$SECONDS s: restart with fewer workers and other settings, and stop"
    on solo 'mkdir /etc/systemd/system/graticule.service.d
        printf "[Service]\nEnvironment=GRATICULE_WORKERS=1 GRATICULE_DRAIN__DELAY=0s\n" >/etc/systemd/system/graticule.service.d/test.conf
        dpkg --configure graticule >/dev/null'
    for _ in $(seq 20); do is_served solo || fail "a listener of the previous process has no worker"; done
    on solo 'systemctl stop graticule; if grep -q ":01BB 00000000:0000 0A" /proc/net/tcp; then exit 1; fi'
    destroy solo
    ip neighbour flush dev public
}
