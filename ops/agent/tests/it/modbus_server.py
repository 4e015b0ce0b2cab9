"""A pymodbus server with the units argv[2:], by TCP on the port argv[1], and by RTU on a pseudo-terminal whose path it prints."""
import asyncio, os, struct, sys, tty

from pymodbus.server import ModbusSerialServer, ModbusTcpServer
from pymodbus.simulator import DataType, SimData, SimDevice


def words(layout, *values):
    packed = struct.pack(">" + layout, *values)
    return list(struct.unpack(f">{len(packed) // 2}H", packed))


def device(unit):
    bits = lambda: [SimData(0, values=[True] + [False] * 15, datatype=DataType.BITS)]
    registers = lambda values: [SimData(0, values=values, datatype=DataType.REGISTERS)]
    inputs = words("hHiIf", -185, 65535, -70000, 2000000000, 230.1) + words("f", 12.5)[::-1] + words("f", float("nan"))
    return SimDevice(int(unit), simdata=(bits(), bits(), registers([40, 0]), registers(inputs)))


def devices():
    return [device(unit) for unit in sys.argv[2:]]


async def main():
    (server_end, server_port), (client_end, client_port) = os.openpty(), os.openpty()
    for port, source, target in (server_port, server_end, client_end), (client_port, client_end, server_end):
        tty.setraw(port)
        asyncio.get_running_loop().add_reader(source, lambda s, t: os.write(t, os.read(s, 512)), source, target)
    await ModbusTcpServer(devices(), address=("127.0.0.1", int(sys.argv[1]))).serve_forever(background=True)
    await ModbusSerialServer(devices(), port=os.ttyname(server_port)).serve_forever(background=True)
    print(os.ttyname(client_port), flush=True)
    await asyncio.Event().wait()


asyncio.run(main())
