// Uploads a firmware with its signature, and fills in the change that rolls it out.
import { ask, path } from './node.js';
import { dialog, h } from './parts.js';

/** The browser hashes the file in memory. */
const FILE_MIB_MAX = 1024;
const UPLOAD_TIMEOUT_MS = 60 * 60_000;

/** @param {File} file @param {File | undefined} signature @returns {Promise<{ reference: string, name: string }>} */
async function upload(file, signature) {
  if (!crypto.subtle) throw new Error('A browser can hash the file only over HTTPS. Use twinctl content put.');
  if (file.size > FILE_MIB_MAX * 2 ** 20) throw new Error(`The file is larger than ${FILE_MIB_MAX} MiB. Use twinctl content put.`);
  const bytes = await file.arrayBuffer(), name = file.name.replace(/[^\w.-]+/g, '-').slice(-64);
  const id = [...new Uint8Array(await crypto.subtle.digest('SHA-256', bytes))].map(byte => byte.toString(16).padStart(2, '0')).join('');
  const { reference } = await ask('PUT', path`/content/${id}?name=${name}`, new Blob([bytes], { type: 'application/octet-stream' }), UPLOAD_TIMEOUT_MS);
  if (signature) await ask('PUT', path`/content/${id}/signature`, new Blob([signature], { type: 'text/plain' }));
  return { reference, name };
}

export const firmwareButton = () => h('button', { onclick() {
  const file = h('input', { id: 'firmware', type: 'file', required: true }), signature = h('input', { type: 'file', accept: '.minisig' });
  const model = h('input', { id: 'model', required: true, placeholder: 'fc-200' }), property = h('input', { required: true, value: 'firmware' });
  dialog('Upload a firmware', [['File', file], ['Signature (optional)', signature], ['For the devices whose tag “model” is', model], ['Desired property', property]], 'Upload', async () => {
    const { reference, name } = await upload(file.files[0], signature.files[0]);
    const where = `tags.model = '${model.value.trim().replace(/['\\]/g, '\\$&')}'`;
    location.hash = `#/changes?${new URLSearchParams({ where, name, set: JSON.stringify({ [property.value.trim()]: reference }) })}`;
  });
} }, 'Upload and roll out');
