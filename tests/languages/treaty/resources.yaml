# One resource more than are told. In a real cluster that takes 65 agents.
config: {greeting: suite}
steps:
  - agents: {resources: [
        r000, r001, r002, r003, r004, r005, r006, r007, r008, r009, r00a, r00b, r00c, r00d, r00e,
        r00f, r010, r011, r012, r013, r014, r015, r016, r017, r018, r019, r01a, r01b, r01c, r01d,
        r01e, r01f, r020, r021, r022, r023, r024, r025, r026, r027, r028, r029, r02a, r02b, r02c,
        r02d, r02e, r02f, r030, r031, r032, r033, r034, r035, r036, r037, r038, r039, r03a, r03b,
        r03c, r03d, r03e, r03f, r040, r041, r042, r043, r044, r045, r046, r047, r048, r049, r04a,
        r04b, r04c, r04d, r04e, r04f, r050, r051, r052, r053, r054, r055, r056, r057, r058, r059,
        r05a, r05b, r05c, r05d, r05e, r05f, r060, r061, r062, r063, r064, r065, r066, r067, r068,
        r069, r06a, r06b, r06c, r06d, r06e, r06f, r070, r071, r072, r073, r074, r075, r076, r077,
        r078, r079, r07a, r07b, r07c, r07d, r07e, r07f, r080, r081, r082, r083, r084, r085, r086,
        r087, r088, r089, r08a, r08b, r08c, r08d, r08e, r08f, r090, r091, r092, r093, r094, r095,
        r096, r097, r098, r099, r09a, r09b, r09c, r09d, r09e, r09f, r0a0, r0a1, r0a2, r0a3, r0a4,
        r0a5, r0a6, r0a7, r0a8, r0a9, r0aa, r0ab, r0ac, r0ad, r0ae, r0af, r0b0, r0b1, r0b2, r0b3,
        r0b4, r0b5, r0b6, r0b7, r0b8, r0b9, r0ba, r0bb, r0bc, r0bd, r0be, r0bf, r0c0, r0c1, r0c2,
        r0c3, r0c4, r0c5, r0c6, r0c7, r0c8, r0c9, r0ca, r0cb, r0cc, r0cd, r0ce, r0cf, r0d0, r0d1,
        r0d2, r0d3, r0d4, r0d5, r0d6, r0d7, r0d8, r0d9, r0da, r0db, r0dc, r0dd, r0de, r0df, r0e0,
        r0e1, r0e2, r0e3, r0e4, r0e5, r0e6, r0e7, r0e8, r0e9, r0ea, r0eb, r0ec, r0ed, r0ee, r0ef,
        r0f0, r0f1, r0f2, r0f3, r0f4, r0f5, r0f6, r0f7, r0f8, r0f9, r0fa, r0fb, r0fc, r0fd, r0fe,
        r0ff, r100, r101, r102, r103, r104, r105, r106, r107, r108, r109, r10a, r10b, r10c, r10d,
        r10e, r10f, r110, r111, r112, r113, r114, r115, r116, r117, r118, r119, r11a, r11b, r11c,
        r11d, r11e, r11f, r120, r121, r122, r123, r124, r125, r126, r127, r128, r129, r12a, r12b,
        r12c, r12d, r12e, r12f, r130, r131, r132, r133, r134, r135, r136, r137, r138, r139, r13a,
        r13b, r13c, r13d, r13e, r13f, r140, r141, r142, r143, r144, r145, r146, r147, r148, r149,
        r14a, r14b, r14c, r14d, r14e, r14f, r150, r151, r152, r153, r154, r155, r156, r157, r158,
        r159, r15a, r15b, r15c, r15d, r15e, r15f, r160, r161, r162, r163, r164, r165, r166, r167,
        r168, r169, r16a, r16b, r16c, r16d, r16e, r16f, r170, r171, r172, r173, r174, r175, r176,
        r177, r178, r179, r17a, r17b, r17c, r17d, r17e, r17f, r180, r181, r182, r183, r184, r185,
        r186, r187, r188, r189, r18a, r18b, r18c, r18d, r18e, r18f, r190, r191, r192, r193, r194,
        r195, r196, r197, r198, r199, r19a, r19b, r19c, r19d, r19e, r19f, r1a0, r1a1, r1a2, r1a3,
        r1a4, r1a5, r1a6, r1a7, r1a8, r1a9, r1aa, r1ab, r1ac, r1ad, r1ae, r1af, r1b0, r1b1, r1b2,
        r1b3, r1b4, r1b5, r1b6, r1b7, r1b8, r1b9, r1ba, r1bb, r1bc, r1bd, r1be, r1bf, r1c0, r1c1,
        r1c2, r1c3, r1c4, r1c5, r1c6, r1c7, r1c8, r1c9, r1ca, r1cb, r1cc, r1cd, r1ce, r1cf, r1d0,
        r1d1, r1d2, r1d3, r1d4, r1d5, r1d6, r1d7, r1d8, r1d9, r1da, r1db, r1dc, r1dd, r1de, r1df,
        r1e0, r1e1, r1e2, r1e3, r1e4, r1e5, r1e6, r1e7, r1e8, r1e9, r1ea, r1eb, r1ec, r1ed, r1ee,
        r1ef, r1f0, r1f1, r1f2, r1f3, r1f4, r1f5, r1f6, r1f7, r1f8, r1f9, r1fa, r1fb, r1fc, r1fd,
        r1fe, r1ff, r200, r201, r202, r203, r204, r205, r206, r207, r208, r209, r20a, r20b, r20c,
        r20d, r20e, r20f, r210, r211, r212, r213, r214, r215, r216, r217, r218, r219, r21a, r21b,
        r21c, r21d, r21e, r21f, r220, r221, r222, r223, r224, r225, r226, r227, r228, r229, r22a,
        r22b, r22c, r22d, r22e, r22f, r230, r231, r232, r233, r234, r235, r236, r237, r238, r239,
        r23a, r23b, r23c, r23d, r23e, r23f, r240, r241, r242, r243, r244, r245, r246, r247, r248,
        r249, r24a, r24b, r24c, r24d, r24e, r24f, r250, r251, r252, r253, r254, r255, r256, r257,
        r258, r259, r25a, r25b, r25c, r25d, r25e, r25f, r260, r261, r262, r263, r264, r265, r266,
        r267, r268, r269, r26a, r26b, r26c, r26d, r26e, r26f, r270, r271, r272, r273, r274, r275,
        r276, r277, r278, r279, r27a, r27b, r27c, r27d, r27e, r27f, r280, r281, r282, r283, r284,
        r285, r286, r287, r288, r289, r28a, r28b, r28c, r28d, r28e, r28f, r290, r291, r292, r293,
        r294, r295, r296, r297, r298, r299, r29a, r29b, r29c, r29d, r29e, r29f, r2a0, r2a1, r2a2,
        r2a3, r2a4, r2a5, r2a6, r2a7, r2a8, r2a9, r2aa, r2ab, r2ac, r2ad, r2ae, r2af, r2b0, r2b1,
        r2b2, r2b3, r2b4, r2b5, r2b6, r2b7, r2b8, r2b9, r2ba, r2bb, r2bc, r2bd, r2be, r2bf, r2c0,
        r2c1, r2c2, r2c3, r2c4, r2c5, r2c6, r2c7, r2c8, r2c9, r2ca, r2cb, r2cc, r2cd, r2ce, r2cf,
        r2d0, r2d1, r2d2, r2d3, r2d4, r2d5, r2d6, r2d7, r2d8, r2d9, r2da, r2db, r2dc, r2dd, r2de,
        r2df, r2e0, r2e1, r2e2, r2e3, r2e4, r2e5, r2e6, r2e7, r2e8, r2e9, r2ea, r2eb, r2ec, r2ed,
        r2ee, r2ef, r2f0, r2f1, r2f2, r2f3, r2f4, r2f5, r2f6, r2f7, r2f8, r2f9, r2fa, r2fb, r2fc,
        r2fd, r2fe, r2ff, r300, r301, r302, r303, r304, r305, r306, r307, r308, r309, r30a, r30b,
        r30c, r30d, r30e, r30f, r310, r311, r312, r313, r314, r315, r316, r317, r318, r319, r31a,
        r31b, r31c, r31d, r31e, r31f, r320, r321, r322, r323, r324, r325, r326, r327, r328, r329,
        r32a, r32b, r32c, r32d, r32e, r32f, r330, r331, r332, r333, r334, r335, r336, r337, r338,
        r339, r33a, r33b, r33c, r33d, r33e, r33f, r340, r341, r342, r343, r344, r345, r346, r347,
        r348, r349, r34a, r34b, r34c, r34d, r34e, r34f, r350, r351, r352, r353, r354, r355, r356,
        r357, r358, r359, r35a, r35b, r35c, r35d, r35e, r35f, r360, r361, r362, r363, r364, r365,
        r366, r367, r368, r369, r36a, r36b, r36c, r36d, r36e, r36f, r370, r371, r372, r373, r374,
        r375, r376, r377, r378, r379, r37a, r37b, r37c, r37d, r37e, r37f, r380, r381, r382, r383,
        r384, r385, r386, r387, r388, r389, r38a, r38b, r38c, r38d, r38e, r38f, r390, r391, r392,
        r393, r394, r395, r396, r397, r398, r399, r39a, r39b, r39c, r39d, r39e, r39f, r3a0, r3a1,
        r3a2, r3a3, r3a4, r3a5, r3a6, r3a7, r3a8, r3a9, r3aa, r3ab, r3ac, r3ad, r3ae, r3af, r3b0,
        r3b1, r3b2, r3b3, r3b4, r3b5, r3b6, r3b7, r3b8, r3b9, r3ba, r3bb, r3bc, r3bd, r3be, r3bf,
        r3c0, r3c1, r3c2, r3c3, r3c4, r3c5, r3c6, r3c7, r3c8, r3c9, r3ca, r3cb, r3cc, r3cd, r3ce,
        r3cf, r3d0, r3d1, r3d2, r3d3, r3d4, r3d5, r3d6, r3d7, r3d8, r3d9, r3da, r3db, r3dc, r3dd,
        r3de, r3df, r3e0, r3e1, r3e2, r3e3, r3e4, r3e5, r3e6, r3e7, r3e8, r3e9, r3ea, r3eb, r3ec,
        r3ed, r3ee, r3ef, r3f0, r3f1, r3f2, r3f3, r3f4, r3f5, r3f6, r3f7, r3f8, r3f9, r3fa, r3fb,
        r3fc, r3fd, r3fe, r3ff, r400,
      ]}
  - apply: {kind: Probe, name: a, spec: {resources: {cpus: "0.1", memory: 1Mi, disk: "0"}}}
  - call:
      verb: do
      arguments:
        - outcome.demand: [[7], [1], [1], [0], [1], [0], [0]]
        - - outcome.launch: [[0], [1], [1], [0], [0], [0]]
          - outcome.demand: [[], [], [], [], [], [], []]
  - query:
      verb: read
      arguments:
        - size: [&names {tables.resource-names: []}]
        - pick: [*names, 0, &last {limit: [resources, -1]}]
        - tables.agent-resource: [0, *last]
        - tables.agent-resource: [0, limit: [resources, 0]]
      answer: [1024, [r000, r3ff], {free: [1000], total: [1000]}, {free: [], total: []}]
