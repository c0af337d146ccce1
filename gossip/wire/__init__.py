"""Encoding and decoding of memberlist and Serf messages. This package does no I/O and reads no clock.

`messages` and `serf_messages` declare the messages, and `codec` and `serf_codec` convert them to and from
bytes. `packet` (UDP) and `stream` (TCP) add the outer layers: compression, checksum, encryption and label.
Citations such as "docs/protocol 1.3" refer to numbered sections of the specification in that directory.
"""
