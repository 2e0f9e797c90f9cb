<domain type="qemu">
  <name>tuchanka2a</name>
  <uuid>df1d3c61-0aa8-583c-a43f-408bf5289a88</uuid>
  <memory unit="b">805306368</memory>
  <vcpu>1</vcpu>
  <os>
    <type arch="x86_64" machine="q35">hvm</type>
    <kernel>/cache/image/disks/vmlinuz</kernel>
    <initrd>/cache/image/disks/initrd</initrd>
    <cmdline>console=ttyS0 quiet net.ifnames=0 mitigations=off init_on_alloc=0 audit=0 panic=0 systemd.default_device_timeout_sec=600 systemd.default_timeout_start_sec=600</cmdline>
  </os>
  <features>
    <acpi/>
    <apic/>
  </features>
  <cpu mode="custom" match="exact" check="none">
    <model fallback="forbid">Nehalem</model>
  </cpu>
  <clock offset="utc"/>
  <on_poweroff>destroy</on_poweroff>
  <on_reboot>restart</on_reboot>
  <on_crash>destroy</on_crash>
  <devices>
    <disk type="file" device="disk">
      <driver name="qemu" type="qcow2" cache="unsafe" discard="unmap"/>
      <source file="/labs/vm/machines/tuchanka2a/upper/root.qcow2"/>
      <target dev="vda" bus="virtio"/>
    </disk>
    <disk type="file" device="disk">
      <driver name="qemu" type="qcow2" cache="unsafe" discard="unmap"/>
      <source file="/labs/vm/machines/tuchanka2a/upper/data.qcow2"/>
      <target dev="vdb" bus="virtio"/>
    </disk>
    <disk type="file" device="disk">
      <driver name="qemu" type="raw"/>
      <source file="/labs/vm/machines/tuchanka2a/seed.tar"/>
      <target dev="vdc" bus="virtio"/>
      <readonly/>
    </disk>
    <controller type="usb" model="none"/>
    <interface type="bridge">
      <mac address="52:54:c0:a8:59:0b"/>
      <source bridge="br0"/>
      <target dev="vb-tuchanka2a"/>
      <model type="virtio"/>
      <link state="up"/>
      <rom enabled="no"/>
    </interface>
    <interface type="bridge">
      <mac address="52:55:c0:a8:59:0b"/>
      <source bridge="mg0"/>
      <target dev="mg-tuchanka2a"/>
      <model type="virtio"/>
      <link state="up"/>
      <rom enabled="no"/>
    </interface>
    <serial type="file">
      <source path="/labs/vm/machines/tuchanka2a/console.log" append="on"/>
      <target port="0"/>
    </serial>
    <rng model="virtio">
      <backend model="random">/dev/urandom</backend>
    </rng>
    <memballoon model="none"/>
    <watchdog model="i6300esb" action="reset"/>
  </devices>
</domain>
