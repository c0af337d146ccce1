"""The mutants that drop an operand or a reset."""

from benchmarks.mutation.omissions import omissions

SOURCE = """class Counter:
    def __init__(self):
        self.count = 0

    def reset(self, name):
        if name == "é" and self.count or not self.seen:
            self.count = 0
            self.seen.pop(name, None)
        self.last = name
"""


def test_each_operand_and_each_reset_outside_the_constructor_is_dropped_once():
    mutants = list(omissions("counter.py", SOURCE))
    for mutant in mutants:
        compile(mutant.text, "counter.py", "exec")
    assert [mutant.before for mutant in mutants if mutant.after == "pass"] == [
        "self.count = 0",
        "self.seen.pop(name, None)",
    ]
    assert [mutant.after for mutant in mutants if mutant.after != "pass"] == [
        "if (not self.seen):",
        "if (name == 'é' and self.count):",
        "if (self.count) or not self.seen:",
        "if (name == 'é') or not self.seen:",
    ]
