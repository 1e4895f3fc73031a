"""What holds for all tests."""

import os

from hypothesis import HealthCheck, Phase, settings

# A busy machine takes far longer for an example than a quiet one: time proves nothing, and a test that
# fails for it is noise. What must be quick is counted, not timed.
settings.register_profile("house", deadline=None)
# mutmut runs the tests several times in one process, and needs no minimal example of a failure.
settings.register_profile(
    "mutants", deadline=None, derandomize=True, max_examples=25, phases=(Phase.explicit, Phase.generate),
    suppress_health_check=list(HealthCheck),
)  # fmt: skip
settings.load_profile("mutants" if "MUTANT_UNDER_TEST" in os.environ else "house")
