"""The configuration of an nginx that blocks requests itself, as Debian sets it up. It shares nothing with the engine's."""

import re
from pathlib import Path


def configure(directory, rules, backend_port, ports):
    """Writes the files, and returns the command. `ports` has a port for each paranoia level, from 1."""
    directory.mkdir()
    text = Path("/etc/nginx/modsecurity.conf").read_text()
    for directive, value in {
        "SecRuleEngine": "On",
        "SecStatusEngine": "Off",
        "SecAuditEngine": "Off",
        "SecAuditLog": directory / "audit",
        "SecResponseBodyAccess": "Off",
        "SecUnicodeMapFile": "/etc/nginx/unicode.mapping 20127",
    }.items():
        text, count = re.subn(rf"(?m)^{directive} .*", f"{directive} {value}", text)
        assert count == 1, directive
    setup = rules / "crs-setup.conf.example"
    text += f"\nInclude {setup if setup.exists() else '/etc/modsecurity/crs/crs-setup.conf'}\n"
    for level, port in enumerate(ports[1:], 2):
        actions = f"setvar:'tx.paranoia_level={level}',setvar:'tx.blocking_paranoia_level={level}'"
        text += f'SecRule SERVER_PORT "@eq {port}" "id:{level},phase:1,pass,nolog,{actions}"\n'
    (directory / "rules.conf").write_text(f"{text}Include {rules}/rules/*.conf\n")
    temporary = "".join(f"{kind}_temp_path {directory}/temp;" for kind in ("client_body", "proxy", "fastcgi", "scgi", "uwsgi"))
    (directory / "nginx.conf").write_text(f"""
        load_module /usr/lib/nginx/modules/ngx_http_modsecurity_module.so;
        user root; daemon off; master_process off; pid {directory}/pid; error_log stderr crit;
        events {{}}
        http {{
            access_log off; keepalive_requests 1000000; client_body_buffer_size 1m; {temporary}
            upstream backend {{ server 127.0.0.1:{backend_port}; keepalive 8; }}
            server {{
                {"".join(f"listen 127.0.0.1:{port};" for port in ports)}
                modsecurity on;
                modsecurity_rules_file {directory}/rules.conf;
                location / {{ proxy_pass http://backend; proxy_http_version 1.1; proxy_set_header connection ""; }}
            }}
        }}""")
    return "nginx", "-c", directory / "nginx.conf"
