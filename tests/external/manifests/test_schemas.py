"""The manifests against Kubernetes' own OpenAPI schemas. Run with scripts/test --with manifests."""

import kubernetes_validate
import pytest
import yaml

from tests.tools import ROOT

DEPLOY = ROOT / "deploy"


@pytest.mark.parametrize("version", [f"1.{minor}" for minor in range(25, 38)])
@pytest.mark.parametrize("name", sorted(path.name for path in DEPLOY.glob("kubernetes*.yml")))
def test_manifest_matches_the_strict_schema(name, version):
    for document in yaml.safe_load_all((DEPLOY / name).read_text()):
        assert kubernetes_validate.validate(document, version, strict=True) == version


def test_misspelled_field_is_rejected():
    pod = yaml.safe_load((DEPLOY / "kubernetes-maintenance.yml").read_text().replace("fsGroup:", "fsgroup:"))

    with pytest.raises(kubernetes_validate.ValidationError, match="fsgroup"):
        kubernetes_validate.validate(pod, "1.37", strict=True)
