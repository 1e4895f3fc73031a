"""What the members of a small cluster answer: the primaries A and B, and C as a replica of A."""

from client.inspection.node_view import NodeView, parse_view
from client.resp import Reply
from client.topology import Address, parse_info, parse_nodes, parse_slots

A, B, C = (Address("127.0.0.1", port) for port in (7000, 7001, 7002))
IDS = {A: "a" * 40, B: "b" * 40, C: "c" * 40}
SLOTS: list[Reply] = [
    [0, 99, [b"127.0.0.1", 7000, b"a" * 40], [b"127.0.0.1", 7002, b"c" * 40]],
    [100, 8191, [b"127.0.0.1", 7000, b"a" * 40]],
    [8192, 16383, [b"127.0.0.1", 7001, b"b" * 40]],
]


def nodes_text(myself: Address) -> bytes:
    def flags(address: Address, role: str) -> str:
        return f"myself,{role}" if address == myself else role

    return (
        f"{IDS[C]} 127.0.0.1:7002@17002 {flags(C, 'slave')} {IDS[A]} 0 0 1 connected\n"
        f"{IDS[B]} 127.0.0.1:7001@17001 {flags(B, 'master')} - 0 0 2 connected 8192-16383\n"
        f"{IDS[A]} 127.0.0.1:7000@17000 {flags(A, 'master')} - 0 0 1 connected 0-8191\n"
    ).encode()


def view(address: Address, *, info: str = "", state: str = "ok") -> NodeView:
    role = "slave" if address == C else "master"
    text = f"# Server\r\nprocess_id:{address.port}\r\nrole:{role}\r\nmaster_link_status:up\r\n{info}"
    return parse_view(
        address,
        parse_info(text.encode(), address),
        parse_info(f"cluster_state:{state}\r\n".encode(), address),
        parse_slots(SLOTS, address),
        parse_nodes(nodes_text(address), address),
    )
