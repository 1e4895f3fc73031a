"""Fault injection, against real processes and against cores under virtual time.

    workloads/    the load writer, which bench/ and the tests use too, and its record of every reply
    faults/       kills, freezes and thaws processes
    places/       where they run: here, on machines, or in pods
    checkers/     pure functions that judge the record afterwards
    scenarios/    the order of the faults; its TOML files are the simulator's scenarios
    drill         one run of a scenario for the command line: the plan, the question, the report
    launching     starts and stops servers, for bench/ and the tests too
    peers         a throw-away redis-server cluster to compare with
    hosts         network namespaces on a bridge, for the tests too
    hiccups/      compares with a Valkey Cluster under pauses, cuts and packet loss
    lifecycle/    takes every kind of data through every event of a cluster
    soak/         runs a cluster for a long time, and reports what grows
    sim/          the simulator

The scenarios use only the protocol of a Redis cluster, so the same run can measure Grapevine and Redis.
"""
