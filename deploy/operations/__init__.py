"""Operations on a cluster. They take typed arguments, and report through a result or a Reporter."""
