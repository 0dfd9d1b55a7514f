"""Rules for the Helm chart that need neither helm nor Kubernetes."""

import pathlib
import re

TOP = pathlib.Path(__file__).resolve().parents[2]
# The reference lists secrets apart from the settings, without the roles that use them.
GATEWAY_SECRETS = {
    "CAIRN_EVENT_TOKENS",
    "CAIRN_LDAP_BIND_PASSWORD",
    "CAIRN_OIDC_CLIENT_SECRET",
    "CAIRN_REPLICATION_KEYS",
    "CAIRN_VAULT_TOKEN",
}


def test_the_chart_lists_exactly_the_settings_that_only_gateways_use():
    expected = set(GATEWAY_SECRETS)
    for section in (TOP / "docs/reference/configuration.md").read_text().split("\n### ")[1:]:
        if "`storage`" not in re.search(r"^Used by: [^.]*", section, re.M)[0]:
            expected.update(re.findall(r"<br>`(CAIRN_\w+)`", section))
    path = "docker/helm/cairn/files/gateway-settings.txt"
    listed = {line for line in (TOP / path).read_text().splitlines() if not line.startswith("#")}
    assert listed == expected, f"update {path}"
