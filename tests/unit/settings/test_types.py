"""A share's path arrives in the settings as it was typed."""

import json

import pytest
from hypothesis import given
from support.odd_names import printable_names

from corolistener.settings import editing, schema, shared, types


@given(printable_names)
def test_any_printable_path_of_a_share_can_be_set(tmp_path_factory, name):
    path = f"/srv/{name}"
    forms = [json.dumps([path], ensure_ascii=False)]
    if "," not in path and not path.endswith(" "):
        forms.append(path)
    for typed in forms:
        text = editing.with_values("", {"vms.uri": "qemu:///system", "vms.shared_storage": types.parse_storage_list(typed)})
        found = schema.load_with_diagnostics(
            str(tmp_path_factory.getbasetemp() / "none"), shared.add_version_header(text, 1, "init"), optional=True
        )
        assert found.settings.vms.shared_storage == (path,)


@pytest.mark.parametrize("typed", ["[", "[/srv/a]", "[1]", '["a"]'])
def test_a_bad_list_is_refused(typed):
    with pytest.raises(ValueError, match="expected a list of absolute paths"):
        types.parse_storage_list(typed)
