"""The experiment and the model that produce the table of missed broadcasts."""

from random import Random

import pytest
from msgspec.structs import replace

from benchmarks.dissemination.__main__ import table
from benchmarks.dissemination.experiment import LOSSES, RULES, Measurement, Run, perform, runs
from benchmarks.dissemination.model import Rule, missed

FEW = Run(members=5, loss=0.0, rule="ours", broadcasts=5, seed=1)


def test_every_size_is_measured_with_every_loss_and_both_rules():
    sizes = {run.members for run in runs()}
    assert sizes == {3, 5, 8, 16, 32, 64, 128, 512}
    assert {(run.loss, run.rule) for run in runs()} == {(loss, rule) for loss in LOSSES for rule in RULES}


def test_datagrams_per_broadcast_match_the_retransmit_limit():
    found = perform(replace(FEW, broadcasts=20))
    assert (found.missed, found.unaware, len(found.lasts)) == (0, 0, 20)
    assert 4.0 < found.datagrams <= 6.0  # some transmissions are piggybacked on probes


def test_with_total_loss_every_broadcast_misses_all_other_members():
    found = perform(replace(FEW, loss=1.0))
    assert (found.missed, found.unaware, found.lasts) == (5, 20, ())


def test_memberlists_rule_sometimes_misses_a_member():
    found = perform(replace(FEW, members=8, rule="memberlist's rule", broadcasts=60))
    assert found.missed > 0
    assert len(found.lasts) == 60 - found.missed


def test_runs_that_differ_only_in_seed_are_pooled_into_one_row():
    pairs = [(FEW, Measurement(missed=1, unaware=1, lasts=(0.1,) * 4, datagrams=5.0))]
    pairs.append((replace(FEW, seed=2), Measurement(missed=0, unaware=0, lasts=(0.2,) * 5, datagrams=6.0)))
    row = table(pairs).splitlines()[2]
    assert row.startswith("| 5 | 0 % | ours | 10 | 10.000 [")
    assert row.endswith("| 0.20 | 0.20 | 0.20 | 5.5 |")


@pytest.mark.parametrize("rule", RULES)
def test_equal_runs_have_equal_results(rule):
    assert perform(replace(FEW, rule=rule)) == perform(replace(FEW, rule=rule))


def test_model_misses_fewer_members_with_a_ring_and_extra_transmissions():
    few = missed(Rule(is_ring=True, further=3), 8, 0.0, 500, Random(1))
    many = missed(Rule(is_ring=False, further=0), 8, 0.0, 500, Random(1))
    assert few == 0
    assert 10 <= many <= 50


def test_model_misses_fewer_members_when_the_source_is_skipped():
    rules = (Rule(is_ring=True, further=0), Rule(is_ring=True, further=0, spares_source=True))
    plain, sparing = (missed(rule, 8, 0.0, 2000, Random(1)) for rule in rules)
    assert sparing < plain
