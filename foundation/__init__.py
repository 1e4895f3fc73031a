"""What all packages build on: slots, timers, durable files. Imports no other Grapevine package."""
