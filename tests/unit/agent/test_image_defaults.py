"""The seed and the key that an agent in a container image uses if its settings name none."""

import pytest

from gossip.agent.config.image_defaults import image_defaults, image_environment
from gossip.agent.config.settings import AgentConfig
from gossip.agent.config.sources import agent_sources, load_config
from gossip.settings.merge import merge

SERVICE = {"GOSSIP_SERVICES": "web=8000"}


def in_image(variables, *, has_key_file=False):
    variables = image_environment(variables)
    sources = agent_sources({}, (), variables)
    defaults = image_defaults(load_config(environ=variables), sources, variables, has_key_file=has_key_file)
    return merge(AgentConfig, [defaults, *sources]).config


@pytest.mark.parametrize("service", [SERVICE, {"GOSSIP_TAGS": "role=backend"}, {"GOSSIP_DOCKER": "true"}])
def test_service_without_a_seed_tries_gossip_every_second(service):
    config = in_image(service)
    assert config.retry_join == ("gossip",)
    assert config.retry_interval == 1


def test_configured_interval_applies_to_the_default_seed():
    assert in_image(SERVICE | {"GOSSIP_RETRY_INTERVAL": "7s"}).retry_interval == 7


@pytest.mark.parametrize(
    "variables",
    [
        {},
        {"GOSSIP_TAGS": "role=lb"},
        SERVICE | {"GOSSIP_RETRY_JOIN": "lb-1"},
        SERVICE | {"GOSSIP_RETRY_JOIN": ""},
        SERVICE | {"GOSSIP_START_JOIN": "lb-1"},
        SERVICE | {"GOSSIP_DISCOVER": "shop"},
        SERVICE | {"GOSSIP_RETRY_MAX_ATTEMPTS": "3"},
    ],
)
def test_other_configurations_keep_their_seeds_and_interval(variables):
    config, outside = in_image(variables), load_config(environ=variables)
    assert config.retry_join == outside.retry_join
    assert config.retry_interval == outside.retry_interval


@pytest.mark.parametrize(
    ("of_image", "of_stack", "services"),
    [
        ({}, "", {"web": "8000"}),
        ({}, "shop=81", {"shop": "81"}),
        ({"GOSSIP_SERVICES": "blog=82"}, "", {"blog": "82"}),
        ({"GOSSIP_SERVICES": "blog=82"}, "shop=81", {"shop": "81"}),
        ({"GOSSIP_TAGS": "role=backend,port=83"}, "", {}),
    ],
)
def test_service_of_a_stack_overrides_the_images_and_its_default_yields(of_image, of_stack, services):
    config = in_image(of_image | {"GOSSIP_SERVICE": of_stack, "DEFAULT_GOSSIP_SERVICES": "web=8000"})
    assert config.services == services
    assert config.retry_join == ("gossip",)


def test_secret_is_the_key_only_if_it_exists():
    assert in_image({}, has_key_file=True).encrypt_file == "/run/secrets/gossip_key"
    assert not in_image({}).encrypt_file


@pytest.mark.parametrize(
    "variables", [{"GOSSIP_ENCRYPT_KEY": "A" * 32}, {"GOSSIP_ENCRYPT_FILE": ""}, {"GOSSIP_KEYRING_FILE": ""}]
)
def test_any_key_setting_turns_the_secret_off(variables):
    assert not in_image(variables, has_key_file=True).encrypt_file


def test_agent_outside_an_image_has_no_default_seed():
    assert not load_config(environ=SERVICE).retry_join
