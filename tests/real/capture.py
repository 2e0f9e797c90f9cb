"""Writes the IPv4 packets of this network namespace to FOLDER, in a file for each /24, until its input ends."""

import select
import socket
import sys
from pathlib import Path

ALL_PROTOCOLS, IPV4, SO_RCVBUFFORCE = 0x0003, 0x0800, 33


def capture(folder: Path) -> None:
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ALL_PROTOCOLS)) as tap:
        tap.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 1 << 26)
        sys.stdout.write("capturing\n")
        sys.stdout.flush()
        while tap in select.select([tap, sys.stdin], [], [])[0]:
            packet, (_, protocol, *_) = tap.recvfrom(1 << 17)
            if protocol == IPV4:
                with (folder / ".".join(map(str, packet[12:15]))).open("ab") as file:
                    file.write(packet)


if __name__ == "__main__":
    capture(Path(sys.argv[1]))
