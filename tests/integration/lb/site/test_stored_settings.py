"""The status gets the settings of the next start, and has them validated only after an edit."""

import pytest

from gossip.errors import ConfigError
from lb.settings.loader import load_settings
from lb.site.stored_settings import StoredSettings


@pytest.fixture
def file(tmp_path):
    path = tmp_path / "lb.toml"
    path.write_text('[lb]\nhealth_check = "/a"\n')
    return path


def test_unchanged_settings_are_those_of_a_start_and_are_not_validated_again(file):
    arguments = {"node_name": "lb-7"}, {"role": "shop"}, (), file
    stored = StoredSettings(*arguments)
    first = stored.read({})
    assert first == load_settings(*arguments, {})._replace(warnings=())
    assert stored.read({}).lb is first.lb


def test_edited_file_and_changed_variable_are_noticed_at_once(file):
    stored, environ = StoredSettings({}, {}, (), file), {}
    assert stored.read(environ).lb.health_check == "/a"
    file.write_text('[lb]\nhealth_check = "/b"\n')
    assert stored.read(environ).lb.health_check == "/b"
    environ["GOSSIP_LB_HEALTH_CHECK"] = "/c"
    assert stored.read(environ).lb.health_check == "/c"


def test_edit_of_the_agents_own_file_is_noticed(file):
    agent_file = file.with_name("agent.toml")
    stored = StoredSettings({}, {}, (agent_file,), file)
    for name in ("a", "b"):
        agent_file.write_text(f'node_name = "{name}"\n')
        assert stored.read({}).agent.node_name == name


@pytest.mark.parametrize("damaged", ["lb.toml", "template"])
def test_damaged_file_is_rejected_each_time(file, damaged):
    template = file.with_name("template")
    template.write_text("{# a template #}\n")
    stored = StoredSettings({}, {"template": str(template)}, (), file)
    stored.read({})
    file.with_name(damaged).write_bytes(b"\xff")
    for _ in range(2):
        with pytest.raises(ConfigError, match="not UTF-8"):
            stored.read({})


def test_missing_template_is_called_a_template(file):
    template = file.with_name("own.j2")
    template.write_text("{# a template #}\n")
    stored = StoredSettings({}, {"template": str(template)}, (), file)
    stored.read({})
    template.unlink()
    with pytest.raises(ConfigError, match="cannot read template"):
        stored.read({})
