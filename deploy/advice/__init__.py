"""What the commands and the console tell an operator: what would help, and what a change would harm."""
