//! For bench: the paths that it still imports.

pub(crate) use {
    agora_admin as endpoints, agora_admin as error, agora_admin as names, agora_admin as plan,
    agora_admin as prober, agora_admin as status, agora_admin as verify, agora_launcher as cluster,
    agora_launcher as control, agora_launcher as cores, agora_launcher as options,
};
