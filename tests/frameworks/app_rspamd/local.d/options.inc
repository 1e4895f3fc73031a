# The test has no name server, and compiling the rules would take minutes.
dns { nameserver = ["127.0.0.1"]; }
disable_hyperscan = true;
disable_monitoring = true;
