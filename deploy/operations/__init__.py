"""Operations on a running cluster that the commands, the console and the manager share."""
